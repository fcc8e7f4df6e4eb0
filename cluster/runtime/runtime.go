// Package runtime defines what a node needs from its container runtime. Its subpackage containerd implements
// it, and the worker uses it.
package runtime

import (
	"context"
	"iter"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime/console"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// LayerSizer is an optional interface of a [Runtime].
type LayerSizer interface {
	// LayerSize returns how much a container has written to its root file system.
	LayerSize(ctx context.Context, id string) (manifest.Bytes, error)
}

// LayerKeeper is an optional interface of a [Runtime] that honors [ContainerSpec.Layer].
type LayerKeeper interface {
	// RemoveLayer deletes a layer that no container has. Removing a missing layer is not an error.
	RemoveLayer(ctx context.Context, layer string) error
	// LayerDir returns a directory with only the files that containers have written, or "".
	LayerDir(ctx context.Context, layer string) (string, error)
	// KeepOwnLayer lets the layer of a container that was created without one outlive it. Its name is the container's ID.
	KeepOwnLayer(ctx context.Context, id string) error
}

// VolumeFiller is an optional interface of a [Runtime]. Without it, the first container of a volume fills it.
type VolumeFiller interface {
	// FillVolume does for a mount what [HostMount.CopyUp] does, with one directory after another. It takes the next one
	// only while the volume is empty, and returns the first error.
	FillVolume(ctx context.Context, volume HostMount, from iter.Seq2[ImageDir, error]) error
}

// ImageDir is a directory of an image that is on this node.
type ImageDir struct{ Image, Digest, Platform, Path string }

// Signaler is an optional interface of a [Runtime]. Without it, files cannot be reloaded.
type Signaler interface {
	// Signal sends a signal to the first process of a running container.
	Signal(ctx context.Context, id, signal string) error
}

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

// Stopper is the part of a container runtime that [StopAll] uses. See [Runtime], [Images] and
// [Inspector] for the first four methods.
type Stopper interface {
	List(ctx context.Context) ([]Container, error)
	Stop(ctx context.Context, id, signal string, grace time.Duration) error
	Local(ctx context.Context, ref, platform string) (Image, error)
	Exec(ctx context.Context, id string, req ExecRequest) (int, error)
	// DiscardExit deletes a stopped container's exit status, so that it is [Lost], as after a reboot.
	DiscardExit(ctx context.Context, id string) error
}

// ProcessRunner is an optional interface of a [Runtime], for commands that outlive their client.
type ProcessRunner interface {
	StartProcess(ctx context.Context, container, name string, req ExecRequest, pipes console.Pipes) (console.Process, error)
	FindProcess(container, name string) console.Process
}

// SpaceUser is an optional interface of a [Runtime] that asks for room when an image does not fit.
type SpaceUser interface {
	UseSpaceFreer(free func(ctx context.Context, dir string) bool)
}
