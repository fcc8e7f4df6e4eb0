// Package containerd runs containers with containerd. It implements the worker's Runtime, Images and Inspector, and is
// the only user of containerd's API. It requires containerd 1.6 or newer, with runc.
//
// [Open] connects to the system's containerd, or to one that a [Supervisor] runs if there is none. Ensure finds an
// image on the node by digest, or pulls it. Create merges the image configuration and the container spec into an OCI
// runtime spec, by Docker's rules. It then creates the container record and snapshot, initializes new volumes from the
// image, and has the shim create the process without starting it. Start starts it. List and Watch report its state, and
// Stop and Remove end it.
//
// # Terms
//
// A record is containerd's metadata for a container or image. It survives reboots, and its labels are this node's own
// account of what it created. What containerd calls a task is called a process here, because a task is a larger concept
// in gitopsd. A shim is containerd's supervisor process for one container, or for several stateless containers of a
// stack that started together; see shims. A snapshot is a container's root file system. The keeper is gitopsd's helper
// program. It writes the logs (package tasklog), and is the init process of containers that request one.
//
// # Restarts
//
// A container depends only on its shim. The shim is a child of neither the agent nor containerd, so both can be killed
// and restarted, and exits in between are still reported. A container's output waits in pipes that the shim holds open
// until a keeper reads it.
//
// Everything lives in one containerd namespace, one cgroup parent and one state directory, so RemoveAll leaves nothing
// behind. Two agents on one machine need different namespaces.
package containerd
