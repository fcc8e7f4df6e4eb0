package worker

import (
	"context"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/console"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Runtime runs containers on this node. All methods are safe for concurrent use and honor their context. [ErrNotFound]
// means that the container does not exist, and [ErrPermanent] that a retry with the same spec fails too.
type Runtime interface {
	// List returns every container that this node created, in any state, from the runtime's own record. It never
	// returns a partial list.
	List(ctx context.Context) ([]Container, error)
	// Get returns one container.
	Get(ctx context.Context, id string) (Container, error)
	// Watch calls changed for each container that exits, runs out of memory, is paused or vanishes, until ctx is done
	// or the connection breaks, and returns the cause. The first event has no ID: none is missed from then on, so the
	// caller should then call List. Events may be lost while the connection is broken.
	Watch(ctx context.Context, changed func(Event)) error
	// Create creates the container and its task without starting it. The root file system, mounts, log and cgroup are
	// ready when it returns. An existing container with the same ID is an error.
	Create(ctx context.Context, spec ContainerSpec) error
	// Start runs a created container.
	Start(ctx context.Context, id string) error
	// Stop sends the signal, waits for grace, and then kills the container. It returns when the process has exited.
	// Stopping a stopped container is not an error.
	Stop(ctx context.Context, id string, signal string, grace time.Duration) error
	// Remove deletes a container and its snapshot, killing it first if it runs. Log files stay until the task is
	// removed. Removing a missing container is not an error.
	Remove(ctx context.Context, id string) error
}

// UserResolver is an optional interface of a [Runtime]. Without it, seeded files belong to the agent's user.
type UserResolver interface {
	// ResolveUser returns the IDs that a container runs as. The image with that digest must be on the node.
	ResolveUser(ctx context.Context, c *manifest.Container, digest string) (uid, gid int, err error)
}

// Images provides images on this node.
type Images interface {
	// Resolve returns the digest of a reference from the registry, or from the node if the policy allows that.
	Resolve(ctx context.Context, ref, platform string) (digest string, err error)
	// Ensure makes the image's content and snapshot present, pulling by digest if needed, and describes it. ref names
	// the repository to pull from.
	Ensure(ctx context.Context, ref, digest, platform string) (Image, error)
	// Local looks an image up on this node only. It returns ErrNotFound if it is missing.
	Local(ctx context.Context, ref, platform string) (Image, error)
	// Describe queries the registry for an image's metadata. It stores nothing on this node, and never reads layers.
	Describe(ctx context.Context, ref, platform string) (Image, error)
	// Platforms queries the registry in the same way for an image's platforms, as sorted os/arch. The result is empty
	// if the image names none.
	Platforms(ctx context.Context, ref string) ([]string, error)
	// Import loads an OCI or docker archive and returns the references in it.
	Import(ctx context.Context, r io.Reader) ([]string, error)
	// Prune removes the pulled images that were recorded before that time, are not in keep and have no container.
	// Imported images stay. It returns the names of the removed ones.
	Prune(ctx context.Context, keep []string, before time.Time) ([]string, error)
}

// Peers provides images from the other nodes. Both methods honor their context, and return [ErrNotFound] if no node has
// the image.
type Peers interface {
	// Resolve returns the digest that a node has for a reference. If nodes differ, all callers get the same one.
	Resolve(ctx context.Context, ref, platform string) (digest string, err error)
	// Fetch is like Images.Ensure, but copies from a node that has the image.
	Fetch(ctx context.Context, ref, digest, platform string) (Image, error)
}

// Inspector inspects running containers and changes them in place.
type Inspector interface {
	// Exec runs a command in the container and returns its exit code. Output goes to the streams of req. A timeout of 0
	// means none; at the timeout, the process is killed and the error is context.DeadlineExceeded.
	Exec(ctx context.Context, id string, req ExecRequest) (exitCode int, err error)
	// Update sets limits on the running container.
	Update(ctx context.Context, id string, r manifest.Resources) error
	// Resume resumes a paused container.
	Resume(ctx context.Context, id string) error
	// Stats returns the container's current resource usage.
	Stats(ctx context.Context, id string) (Stats, error)
}

// Image is an image on this node.
type Image struct {
	Ref    string
	Digest string // of the manifest or index that the reference resolved to
	Config ImageConfig
	// Imported is set if an operator imported the image with this name. Only Local sets it.
	Imported bool
}

// ImageConfig is the part of an image's configuration that decides how its containers run.
type ImageConfig struct {
	User       string
	Entrypoint []string
	Cmd        []string
	Shell      []string // SHELL, which runs CMD-SHELL health checks; nil = /bin/sh -c
	Env        []string
	WorkingDir string
	Volumes    []string // sorted
	StopSignal string
	Health     *manifest.Health // HEALTHCHECK; nil = none
	Ports      []string         // such as 80/tcp, sorted
}

// ProcessOf merges the entrypoint and command of the image and of a container by Docker's rules.
func (img *ImageConfig) ProcessOf(c *manifest.Container) (entrypoint, command []string) {
	entrypoint, command = img.Entrypoint, img.Cmd
	if c.Entrypoint != nil {
		entrypoint = *c.Entrypoint
		if len(entrypoint) > 0 {
			command = nil
		}
	}
	if c.Command != nil && len(*c.Command) > 0 {
		command = *c.Command
	}
	if len(entrypoint) == 1 && entrypoint[0] == "" { // Docker's way to clear the entrypoint
		entrypoint = nil
	}
	return entrypoint, command
}

// ContainerSpec is everything needed to create a container. Its paths are fully resolved host paths.
type ContainerSpec struct {
	ID     string            // unique on the node
	Labels map[string]string // the worker finds its tasks again by these
	Image  string            // reference, as Images knows it
	Digest string
	Spec   manifest.Container // process, limits, capabilities; its Mounts are not used

	Mounts   []HostMount
	NetNS    string // path of the network namespace; "" = the host's
	Hostname string
	Domain   string
	PIDMode  string // "" or "host"
	IPCMode  string // "", "host", "private", "shareable", "none"
	UserNS   string // "" or "host"
	Sysctls  map[string]string
	Cgroup   string // absolute cgroup path of the container

	// PIDFrom and IPCFrom are the IDs of containers whose namespaces it joins.
	PIDFrom, IPCFrom string

	// Seccomp is the path of the container's own profile, in Docker's format. If it is empty, the runtime's default
	// applies, unless SecurityOpt has unconfined.
	Seccomp string

	// Layer names the writable layer of a [LayerKeeper]. It is created if it is missing, and outlives the container. If
	// Layer is empty, the container gets a layer that is removed with it.
	Layer string

	LogDir string // where the keeper writes the container's log files
	// Pipes, if set, are the streams of the first process, whose output is then not logged.
	Pipes console.Pipes

	// Containers of one Stack that start together may share the runtime's helper process, so that they start sooner and
	// use less memory. Two containers of one Service never do, so that one failure cannot stop both. A container
	// without a Stack shares nothing.
	Stack, Service string
}

// HostMount is one mount of a container with its source on the host.
type HostMount struct {
	Type    string // bind or tmpfs
	Source  string
	Target  string
	Options []string
	// From is mounted on the host first, in the host's network. Source is then a path inside it.
	From *FileSystem
	// ReadOnlyBelow makes the submounts of Source read-only too if this machine supports that, as in Docker.
	ReadOnlyBelow bool
	// CopyUp fills an empty source directory with the image's files, owner and mode at Target, as Docker does.
	CopyUp bool
	// Real is set if policy evaluated Source as a path without symbolic links. If a container has created one since,
	// nothing is mounted.
	Real bool
}

// FileSystem is the storage of a volume with its own type: a file server's share, or a device.
type FileSystem struct {
	Type    string // such as nfs, cifs or ext4
	Device  string
	Options []string // as for mount(8); may contain a password
}

// Phase is the lifecycle phase of a container. It only moves forward.
type Phase string

// The phases of a container.
const (
	Created Phase = "created"
	Running Phase = "running"
	Paused  Phase = "paused"
	Exited  Phase = "exited"
	// Lost means that the container has a record but no process, and that its exit was not observed, because the
	// machine restarted.
	Lost Phase = "lost"
)

// Container is a container as the runtime sees it now.
type Container struct {
	ID        string
	Labels    map[string]string
	Image     string
	Digest    string
	Phase     Phase
	PID       int
	ExitCode  int
	OOMKilled bool
	StartedAt time.Time // zero before the start
	ExitedAt  time.Time // zero while it runs
	// Limits has the kernel's current Memory, CPU and Pids, to detect drift. 0 means unknown, and -1 unlimited.
	Limits manifest.Resources
	// Asked is the limits that Create or Update last set, as [manifest.Resources.Live] returns them, or "" if unknown.
	Asked string
}

// Event signals that a container may have changed.
type Event struct {
	ID   string
	Kind EventKind
}

// EventKind is what happened to a container.
type EventKind string

// The kinds of events.
const (
	EventExit  EventKind = "exit"
	EventOOM   EventKind = "oom"
	EventOther EventKind = "other"
)

// ExecRequest is a command to run in a container.
type ExecRequest struct {
	Command    []string
	Env        []string // added to the container's
	User       string   // "" = the container's
	WorkingDir string
	TTY        bool
	Stdin      io.Reader
	Stdout     io.Writer
	Stderr     io.Writer
	Timeout    time.Duration
	Resize     <-chan [2]uint16 // columns, rows
	// Once names a command that must not run twice. If one with that name still runs in the container, or its result
	// was never collected, Exec waits for that one instead. The command keeps running when ctx is canceled, as when the
	// agent exits, and is killed at the timeout. Once is empty for other commands.
	Once string
	// Interval is the pause after which the same command runs again, as a health check does; 0 = it runs once. The
	// runtime may then merge both streams into Stdout and keep only the last 4 KiB.
	Interval time.Duration
	// ByOperator marks a command that was requested through the API.
	ByOperator bool
}

// Stats is the resource usage of a container.
type Stats struct {
	Memory   manifest.Bytes // in use, without the reclaimable page cache
	CPUTotal time.Duration  // since its start
}
