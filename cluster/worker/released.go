package worker

import (
	"context"
	"os"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the released names of what internal packages define.

// The interfaces of a container runtime, and their types.
type (
	// Runtime runs containers on this node.
	Runtime = runtime.Runtime
	// Inspector inspects running containers and changes them in place.
	Inspector = runtime.Inspector
	// Images provides images on this node.
	Images = runtime.Images
	// Peers provides images from the other nodes.
	Peers = runtime.Peers
	// ImageStore lists and removes the images of this node.
	ImageStore = runtime.ImageStore
	// UserResolver is an optional interface of a [Runtime].
	UserResolver = runtime.UserResolver
	// LayerSizer is an optional interface of a [Runtime].
	LayerSizer = runtime.LayerSizer
	// LayerKeeper is an optional interface of a [Runtime] that honors [ContainerSpec.Layer].
	LayerKeeper = runtime.LayerKeeper
	// Signaler is an optional interface of a [Runtime].
	Signaler = runtime.Signaler
	// Stopper is the part of a container runtime that [StopAll] uses.
	Stopper = runtime.Stopper
	// CounterReader is an optional interface of an [Inspector].
	CounterReader = runtime.CounterReader
	// Image is an image on this node.
	Image = runtime.Image
	// ImageConfig is the part of an image's configuration that decides how its containers run.
	ImageConfig = runtime.ImageConfig
	// StoredImage is one digest with all its names.
	StoredImage = runtime.StoredImage
	// ContainerSpec is everything needed to create a container.
	ContainerSpec = runtime.ContainerSpec
	// HostMount is one mount of a container with its source on the host.
	HostMount = runtime.HostMount
	// FileSystem is the storage of a volume with its own type.
	FileSystem = runtime.FileSystem
	// Phase is the lifecycle phase of a container.
	Phase = runtime.Phase
	// Container is a container as the runtime sees it now.
	Container = runtime.Container
	// Event signals that a container may have changed.
	Event = runtime.Event
	// EventKind is what happened to a container.
	EventKind = runtime.EventKind
	// ExecRequest is a command to run in a container.
	ExecRequest = runtime.ExecRequest
	// Stats is the resource usage of a container.
	Stats = runtime.Stats
	// Origin says what started a process in a container.
	Origin = runtime.Origin
	// Counters is the resource usage of one container.
	Counters = runtime.Counters
	// InterfaceCounters is the traffic of one interface in a container's network namespace.
	InterfaceCounters = runtime.InterfaceCounters
	// DiskCounters is a container's I/O on one block device.
	DiskCounters = runtime.DiskCounters
)

// The phases of a container, the kinds of events, and the origins of a process.
const (
	Created           = runtime.Created
	Running           = runtime.Running
	Paused            = runtime.Paused
	Exited            = runtime.Exited
	Lost              = runtime.Lost
	EventExit         = runtime.EventExit
	EventOOM          = runtime.EventOOM
	EventOther        = runtime.EventOther
	OriginTask        = runtime.OriginTask
	OriginHealthCheck = runtime.OriginHealthCheck
	OriginHook        = runtime.OriginHook
	OriginOperator    = runtime.OriginOperator
	OriginUnknown     = runtime.OriginUnknown
)

// ScratchUser runs a program without an image, unless its container names another. It is nobody.
const ScratchUser = runtime.ScratchUser

// The errors of a runtime.
var (
	ErrNotFound     = runtime.ErrNotFound
	ErrPermanent    = runtime.ErrPermanent
	ErrImageMissing = runtime.ErrImageMissing
	ErrImageDenied  = runtime.ErrImageDenied
	ErrUnavailable  = runtime.ErrUnavailable
)

// ReportProgress records how many bytes an image transfer has received. A total of zero means unknown.
func ReportProgress(ctx context.Context, done, total int64) { runtime.ReportProgress(ctx, done, total) }

// PullAs returns a context in which [Images] prefers the registry logins of a source or stack.
func PullAs(ctx context.Context, user team.Scope) context.Context { return runtime.PullAs(ctx, user) }

// Puller returns the user that [PullAs] set, or the zero scope.
func Puller(ctx context.Context) team.Scope { return runtime.Puller(ctx) }

// Unreviewed returns a context for image references that nobody has merged.
func Unreviewed(ctx context.Context) context.Context { return runtime.Unreviewed(ctx) }

// IsUnreviewed reports whether a context comes from [Unreviewed].
func IsUnreviewed(ctx context.Context) bool { return runtime.IsUnreviewed(ctx) }

// ScratchImage returns the image of programs without one, and generates it if the node lacks it.
func ScratchImage(ctx context.Context, images Images) (Image, error) {
	return runtime.ScratchImage(ctx, images)
}

// OpenReal opens a path that must have no symbolic link.
func OpenReal(path string) (*os.File, error) { return runtime.OpenReal(path) }

// The types of reachability.
type (
	// Balancer is an optional extension of [Network] for virtual IPs and the routing mesh.
	Balancer = reach.Balancer
	// Firewall is an optional extension of [Network] that enforces network policy.
	Firewall = reach.Firewall
	// Proxy describes the internal routes that this node's ingress proxy is ready to serve.
	Proxy = reach.Proxy
)

// The reasons for parts of the network that a node could not configure.
const (
	ReasonIPv6Failed   = reach.ReasonIPv6Failed
	ReasonPolicyFailed = reach.ReasonPolicyFailed
)

// What a task's actions call, and the types of those calls.
type (
	// DataCheck returns an error if a task would start without the data that its volumes have had.
	DataCheck = taskrun.DataCheck
	// DataKeeper keeps copies of the data that tasks change, and of the data that the worker would delete.
	DataKeeper = taskrun.DataKeeper
	// DockerAPI is the read-only Docker API.
	DockerAPI = taskrun.DockerAPI
	// IdentityWriter writes the identity tokens of a container into its [Host.IdentityDir].
	IdentityWriter = taskrun.IdentityWriter
	// ImageGate decides which images may start on this node.
	ImageGate = taskrun.ImageGate
	// GatedImage is the exact image that a stack is about to start.
	GatedImage = taskrun.GatedImage
	// Refusal is why an image may not start.
	Refusal = taskrun.Refusal
	// Session is an operator's command.
	Session = taskrun.Session
)

// The reasons of failed actions, and of the calls that a task is waiting for.
const (
	ReasonImageMissing  = taskrun.ReasonImageMissing
	ReasonImageDenied   = taskrun.ReasonImageDenied
	ReasonRegistry      = taskrun.ReasonRegistry
	ReasonImage         = taskrun.ReasonImage
	ReasonPortTaken     = taskrun.ReasonPortTaken
	ReasonCreate        = taskrun.ReasonCreate
	ReasonStart         = taskrun.ReasonStart
	ReasonStop          = taskrun.ReasonStop
	ReasonDisk          = taskrun.ReasonDisk
	ReasonVolume        = taskrun.ReasonVolume
	ReasonDataMissing   = taskrun.ReasonDataMissing
	ReasonLink          = taskrun.ReasonLink
	ReasonPrivate       = taskrun.ReasonPrivate
	ReasonUndrained     = taskrun.ReasonUndrained
	ReasonIdentity      = taskrun.ReasonIdentity
	ReasonHook          = taskrun.ReasonHook
	ReasonReload        = taskrun.ReasonReload
	ReasonShared        = taskrun.ReasonShared
	ReasonSecretMissing = taskrun.ReasonSecretMissing
	ReasonPulling       = taskrun.ReasonPulling
	ReasonPreparing     = taskrun.ReasonPreparing
)

// UnmountShm removes the shared memory of a task, or of all tasks if task is "*".
func UnmountShm(runDir, task string) { taskrun.UnmountShm(runDir, task) }

// IdentityDir returns the directory that a container sees as [manifest.IdentityDir].
func (w *Worker) IdentityDir(task, container string) string {
	return w.host.IdentityDir(task, container)
}

// Container returns the newest container of a task with the given name. "" selects the main one.
func (w *Worker) Container(ctx context.Context, task, name string) (Container, error) {
	return w.host.Container(ctx, task, name)
}

// Signal sends a signal to the first process of a running container.
func (w *Worker) Signal(ctx context.Context, id, signal string) error {
	return w.host.Signal(ctx, id, signal)
}

// RunningContainers maps the IDs of the running containers to their tasks. It may be called from any goroutine.
func (w *Worker) RunningContainers() map[string]string { return w.host.RunningContainers() }

// Mask hides the secrets of a service in a text.
func (w *Worker) Mask(spec *manifest.Service, text string) (string, error) {
	return w.host.Mask(spec, text)
}

// MaskOutput is [Worker.Mask] for the output of a command. It replaces one that cannot be masked.
func (w *Worker) MaskOutput(spec *manifest.Service, text string) string {
	return w.host.MaskOutput(spec, text)
}

// UseIdentity sets the source of identity tokens. Call it before [Worker.Run].
func (w *Worker) UseIdentity(write IdentityWriter) { w.host.WriteIdentity = write }
