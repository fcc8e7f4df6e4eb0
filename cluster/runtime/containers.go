package runtime

import (
	"context"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime/console"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Origin says what started a process in a container.
type Origin string

// The origins.
const (
	OriginTask        Origin = "the task"
	OriginHealthCheck Origin = "a health check"
	OriginHook        Origin = "a hook" // also drain and backup commands
	OriginOperator    Origin = "an operator's exec"
	OriginUnknown     Origin = "a process from outside gitopsd"
)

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

	// Containers with the same Stack that start together may share the runtime's helper process, so that they start
	// sooner and use less memory. It may also name a group of stacks. Two containers of one Service never share, so that
	// one failure cannot stop both. A container without a Stack shares nothing.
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

// Mounter is a runtime that can mount the file system of a volume outside a container.
type Mounter interface {
	// Mount creates dir, and replaces what an earlier agent has mounted there.
	Mount(ctx context.Context, from FileSystem, dir string) (unmount func() error, err error)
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
