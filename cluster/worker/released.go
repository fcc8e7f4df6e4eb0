package worker

import (
	"context"
	"os"

	"github.com/gitopsd/gitopsd/cluster/internal/reach"
	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/cluster/internal/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the released names of what internal packages define.

// Runtime and the types below describe a container runtime.
type (
	Runtime           = runtime.Runtime
	Inspector         = runtime.Inspector
	Images            = runtime.Images
	Peers             = runtime.Peers
	ImageStore        = runtime.ImageStore
	UserResolver      = runtime.UserResolver
	LayerSizer        = runtime.LayerSizer
	LayerKeeper       = runtime.LayerKeeper
	Signaler          = runtime.Signaler
	Stopper           = runtime.Stopper
	CounterReader     = runtime.CounterReader
	Image             = runtime.Image
	ImageConfig       = runtime.ImageConfig
	StoredImage       = runtime.StoredImage
	ContainerSpec     = runtime.ContainerSpec
	HostMount         = runtime.HostMount
	FileSystem        = runtime.FileSystem
	Phase             = runtime.Phase
	Container         = runtime.Container
	Event             = runtime.Event
	EventKind         = runtime.EventKind
	ExecRequest       = runtime.ExecRequest
	Stats             = runtime.Stats
	Origin            = runtime.Origin
	Counters          = runtime.Counters
	InterfaceCounters = runtime.InterfaceCounters
	DiskCounters      = runtime.DiskCounters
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

// Balancer and Firewall are optional extensions of a [Network]. Proxy describes the node's ingress proxy.
type (
	Balancer = reach.Balancer
	Firewall = reach.Firewall
	Proxy    = reach.Proxy
)

// The reasons for parts of the network that a node could not configure.
const (
	ReasonIPv6Failed   = reach.ReasonIPv6Failed
	ReasonPolicyFailed = reach.ReasonPolicyFailed
)

// DataCheck and the types below are what a task's actions call.
type (
	DataCheck      = taskrun.DataCheck
	DataKeeper     = taskrun.DataKeeper
	DockerAPI      = taskrun.DockerAPI
	IdentityWriter = taskrun.IdentityWriter
	ImageGate      = taskrun.ImageGate
	GatedImage     = taskrun.GatedImage
	Refusal        = taskrun.Refusal
	Session        = taskrun.Session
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
