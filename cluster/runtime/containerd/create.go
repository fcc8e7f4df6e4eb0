package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/sys/signal"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Create implements [runtime.Runtime]. The image must be on the node: see Ensure. A create that fails leaves nothing behind.
func (r *Runtime) Create(ctx context.Context, spec runtime.ContainerSpec) error {
	ctx = r.in(ctx)
	if spec.Cgroup == "" {
		spec.Cgroup = path.Join(r.o.CgroupParent, spec.ID)
	}
	img, err := r.facts(ctx, spec.Image, spec.Digest, spec.Spec.Platform)
	if err != nil {
		return err
	}
	users, err := r.users(ctx, img)
	if err != nil {
		return err
	}
	unmount, err := r.mountVolumes(ctx, &spec)
	defer unmount()
	if err == nil {
		err = checkSharedSources(spec.Mounts)
	}
	if err == nil {
		err = r.host.relabel(&spec)
	}
	if err != nil {
		return fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	oci, err := buildSpec(&spec, &img.config, users, r.host)
	if err == nil {
		err = r.joinNamespaces(ctx, &spec, oci)
	}
	if err == nil {
		err = injectCDI(oci, r.o.CDIDirs, spec.Spec.CDIDevices)
	}
	if err != nil {
		return fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	shim, joined, err := r.shims.join(ctx, &spec, time.Now())
	if err != nil {
		return fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	oci.Process.ConsoleSize = consoleSize(spec.Pipes)
	if shim != "" {
		oci.Annotations = map[string]string{shimGroupAnnotation: shim}
	}
	recorded, err := r.create(ctx, &spec, img, oci, joined)
	joined(false)
	if err != nil && recorded {
		ctx, cancel := cleanup(ctx)
		defer cancel()
		err = errors.Join(err, r.Remove(ctx, spec.ID))
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("create container %s: %w", spec.ID, ctx.Err())
	}
	return err
}

// create reports whether the container has a record, even after an error. It calls joined once the container is in its
// shim.
func (r *Runtime) create(ctx context.Context, spec *runtime.ContainerSpec, img *imageFacts, oci *specs.Spec, joined func(made bool)) (recorded bool, err error) {
	leave, err := r.acquireRuncSlot(ctx)
	if err != nil {
		return false, fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	defer leave()
	encoded, err := typeurl.MarshalAny(oci)
	if err != nil {
		return false, fmt.Errorf("encode the spec of %s: %w", spec.ID, err)
	}
	runtime := containers.RuntimeInfo{Name: firstOf(spec.Spec.Runtime, runtimeName)}
	labels := map[string]string{
		managedLabel: "true", imageLabel: spec.Image, digestLabel: spec.Digest, cgroupLabel: spec.Cgroup,
		commandLabel: clip.Bytes(oci.Process.Args[0], 512), limitsLabel: spec.Spec.Resources.Live(),
	}
	for k, v := range spec.Labels {
		labels[k] = encodeLabel(v)
	}
	// Create the record first. It rejects a duplicate ID, and keeps the snapshot from garbage collection.
	_, err = r.client.ContainerService().Create(ctx, containers.Container{
		ID: spec.ID, Labels: labels, Image: img.record, Spec: encoded, Snapshotter: r.o.Snapshotter,
		SnapshotKey: firstOf(spec.Layer, spec.ID), Runtime: runtime,
	})
	if err != nil {
		return false, wrap(err, "create container %s", spec.ID)
	}
	rootfs, err := r.prepareLayer(ctx, spec, img)
	if err != nil {
		return true, err
	}
	if err := r.prepareFiles(spec, rootfs); err != nil {
		return true, fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	var seen map[string]fileID
	if runtime.Name == runtimeName { // other runtimes hide the container's mounts from the host
		if seen, err = sources(spec.Mounts); err != nil {
			return true, fmt.Errorf("create container %s: %w", spec.ID, err)
		}
	}
	output, err := r.output(ctx, spec)
	if err != nil {
		return true, fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	defer output.Release()
	taskCtx, done := uninterruptible(ctx)
	defer done()
	made, err := r.client.TaskService().Create(taskCtx, &tasks.CreateTaskRequest{
		ContainerID: spec.ID, Rootfs: mount.ToProto(rootfs), Terminal: spec.Spec.TTY,
		Stdin: spec.Pipes.Stdin, Stdout: output.Stdout, Stderr: output.Stderr,
	})
	joined(err == nil)
	if err != nil {
		if why := mountMismatchError(err); why != nil {
			return true, why
		}
		program := oci.Process.Args[0]
		if why := startError(err, program, commandHint); why != nil {
			return true, why
		}
		return true, wrap(err, "create container %s", spec.ID)
	}
	if err := hasSources(int(made.Pid), seen); err != nil {
		return true, fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	if runtime.Name != runtimeName {
		return true, nil
	}
	return true, checkScript(int(made.Pid), oci.Process)
}

// output returns the container's output pipes, which the keeper reads. A terminal needs a reader even if logging is
// off.
func (r *Runtime) output(ctx context.Context, spec *runtime.ContainerSpec) (*tasklog.Output, error) {
	if spec.Pipes.Stdout != "" {
		return &tasklog.Output{Stdout: spec.Pipes.Stdout, Stderr: spec.Pipes.Stderr}, nil
	}
	dir, l := spec.LogDir, spec.Spec.Logging
	if l.Off {
		dir = ""
	}
	if dir == "" && !spec.Spec.TTY {
		return &tasklog.Output{}, nil
	}
	out, err := tasklog.Offer(ctx, OutputDir(r.o.StateDir), spec.ID, dir, tasklog.Options{MaxSize: int64(l.MaxSize), MaxFiles: l.MaxFile}, spec.Spec.TTY)
	if errors.Is(err, tasklog.ErrNoKeeper) {
		err = withKind(runtime.ErrUnavailable, "%v", err)
	}
	return out, err
}

// Start implements [runtime.Runtime].
func (r *Runtime) Start(ctx context.Context, id string) error {
	ctx = r.in(ctx)
	leave, err := r.acquireRuncSlot(ctx)
	if err != nil {
		return fmt.Errorf("start container %s: %w", id, err)
	}
	defer leave()
	if err := r.mark(started, id); err != nil {
		return fmt.Errorf("start container %s: %w", id, err)
	}
	taskCtx, done := uninterruptible(ctx)
	defer done()
	if _, err := r.client.TaskService().Start(taskCtx, &tasks.StartRequest{ContainerID: id}); err != nil {
		// The container may be running despite the error. It then keeps the marker, from which its start_period counts.
		if now, seen := r.client.TaskService().Get(taskCtx, &tasks.GetRequest{ContainerID: id}); seen == nil && now.Process.Status != tasktypes.Status_RUNNING {
			_ = r.unmark(id)
		}
		program := "of " + id
		if rec, recErr := r.client.ContainerService().Get(ctx, id); recErr == nil {
			program = rec.Labels[commandLabel]
		}
		if why := startError(err, program, commandHint); why != nil {
			return why
		}
		return wrap(err, "start container %s", id)
	}
	return nil
}

// killTime is how long a container may take to exit after SIGKILL.
const killTime = 30 * time.Second

// Stop implements [runtime.Runtime]. An empty signal means SIGTERM. The signal is sent only once, because many programs
// abort their graceful shutdown at a second one. A repeated call, as after an agent restart, waits for the rest of the
// grace period.
func (r *Runtime) Stop(ctx context.Context, id string, sig string, grace time.Duration) error {
	ctx = r.in(ctx)
	number, err := signal.ParseSignal(firstOf(sig, "SIGTERM"))
	if err != nil {
		return permanent("stop container %s: %q is not a signal", id, sig)
	}
	ts := r.client.TaskService()
	now, err := ts.Get(ctx, &tasks.GetRequest{ContainerID: id})
	if errdefs.IsNotFound(native(err)) {
		if _, err := r.client.ContainerService().Get(ctx, id); err != nil {
			return wrap(err, "stop container %s", id)
		}
		return nil // it has no process any more
	}
	if err != nil {
		return wrap(err, "stop container %s", id)
	}
	if now.Process.Status == tasktypes.Status_STOPPED {
		return nil
	}
	if now.Process.Status == tasktypes.Status_CREATED {
		number = syscall.SIGKILL // the image's program has not started, so nothing would handle the signal
	}
	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	gone := make(chan error, 1)
	go func() {
		_, err := ts.Wait(waitCtx, &tasks.WaitRequest{ContainerID: id})
		gone <- err
	}()
	kill := func(s syscall.Signal, all bool) error {
		if !all && r.signal(ctx, id, int(now.Process.Pid), s) {
			return nil
		}
		leave, err := r.acquireRuncSlot(ctx)
		if err != nil {
			return err
		}
		defer leave()
		_, err = ts.Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(s), All: all})
		if errdefs.IsNotFound(native(err)) {
			return nil // it has already exited
		}
		return err
	}
	if signaled := r.marked(stopping, id); signaled.IsZero() || number == syscall.SIGKILL {
		if err := kill(number, false); err != nil {
			return wrap(err, "stop container %s", id)
		}
		if err := r.mark(stopping, id); err != nil {
			return fmt.Errorf("stop container %s: %w", id, err)
		}
	} else {
		grace -= max(0, time.Since(signaled))
	}
	if now.Process.Status == tasktypes.Status_PAUSED {
		// A frozen process sees no signal.
		if err := r.Resume(ctx, id); err != nil {
			return err
		}
	}
	timer := time.NewTimer(grace)
	defer timer.Stop()
	var overdue <-chan time.Time
	for {
		select {
		case <-overdue:
			return fmt.Errorf("stop container %s: %w", id, runtime.ErrSurvivedKill)
		case err := <-gone:
			if err != nil && !errdefs.IsNotFound(native(err)) {
				return wrap(err, "stop container %s", id)
			}
			return nil
		case <-timer.C:
			if err := kill(syscall.SIGKILL, true); err != nil {
				return wrap(err, "kill container %s", id)
			}
			overdue = time.After(killTime)
		case <-ctx.Done():
			return fmt.Errorf("stop container %s: %w", id, ctx.Err())
		}
	}
}

// Signal implements [runtime.Signaler].
func (r *Runtime) Signal(ctx context.Context, id, sig string) error {
	number, err := signal.ParseSignal(sig)
	if err != nil {
		return permanent("signal container %s: %q is not a signal", id, sig)
	}
	ctx, cancel := context.WithTimeout(r.in(ctx), cleanupTime)
	defer cancel()
	_, err = r.client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(number)})
	return wrap(err, "signal container %s", id)
}

// signal signals a container's init process directly, and reports whether it succeeded. Running runc for that would
// cost more than the rest of a stop.
func (r *Runtime) signal(ctx context.Context, id string, pid int, s syscall.Signal) bool {
	rec, err := r.client.ContainerService().Get(ctx, id)
	if err != nil {
		return false
	}
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(process)
	// The PID may have been reused. A pidfd always refers to one process, so checking the cgroup after opening it is
	// enough.
	return slices.Contains(openCgroup(rec.Labels[cgroupLabel], r.host.unified).processes(), pid) && unix.PidfdSendSignal(process, s, nil, 0) == nil
}

// Remove implements [runtime.Runtime].
func (r *Runtime) Remove(ctx context.Context, id string) error {
	ctx = r.in(ctx)
	r.shims.leave(id)
	leave, err := r.acquireRuncSlot(ctx)
	if err != nil {
		return fmt.Errorf("remove container %s: %w", id, err)
	}
	defer leave()
	defer r.forgetCgroup(id)
	defer r.helpers.Delete(id)
	if err := r.removeTask(ctx, id); err != nil {
		return wrap(err, "remove container %s", id)
	}
	if err := r.removeOwnLayer(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return wrap(err, "remove the root file system of %s", id)
	}
	if err := r.unmark(id); err != nil {
		return fmt.Errorf("remove container %s: %w", id, err)
	}
	// Delete the record last, so that List reports a partly removed container.
	if err := r.client.ContainerService().Delete(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return wrap(err, "remove container %s", id)
	}
	return nil
}

// DiscardExit implements [runtime.Stopper].
func (r *Runtime) DiscardExit(ctx context.Context, id string) error {
	r.shims.leave(id)
	return wrap(r.removeTask(r.in(ctx), id), "delete the process of container %s", id)
}

func (r *Runtime) removeTask(ctx context.Context, id string) error {
	ts := r.client.TaskService()
	now, err := ts.Get(ctx, &tasks.GetRequest{ContainerID: id})
	if errdefs.IsNotFound(native(err)) {
		return nil
	}
	if err != nil {
		return err
	}
	if now.Process.Status != tasktypes.Status_STOPPED {
		if err := r.kill(ctx, id, now.Process.Status); err != nil {
			return err
		}
	}
	taskCtx, done := uninterruptible(ctx)
	defer done()
	_, err = ts.Delete(taskCtx, &tasks.DeleteTaskRequest{ContainerID: id})
	if err == nil || errdefs.IsNotFound(native(err)) {
		return nil
	}
	// When a shim's last two containers are deleted concurrently, the shim may exit before it responds to one of them.
	if _, gone := ts.Get(ctx, &tasks.GetRequest{ContainerID: id}); errdefs.IsNotFound(native(gone)) {
		return nil
	}
	return err
}

// kill kills all processes of a container and waits until they are gone.
func (r *Runtime) kill(ctx context.Context, id string, status tasktypes.Status) error {
	ts := r.client.TaskService()
	waitCtx, cancel := context.WithTimeout(ctx, cleanupTime)
	defer cancel()
	gone := make(chan error, 1)
	go func() {
		_, err := ts.Wait(waitCtx, &tasks.WaitRequest{ContainerID: id})
		gone <- err
	}()
	_, err := ts.Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(syscall.SIGKILL), All: true})
	if err != nil && !errdefs.IsNotFound(native(err)) {
		return err
	}
	var resumed error
	if status == tasktypes.Status_PAUSED || status == tasktypes.Status_PAUSING {
		// Some kernels do not deliver SIGKILL to a frozen process. On others the process is already gone, and Resume
		// fails.
		_, resumed = ts.Resume(ctx, &tasks.ResumeTaskRequest{ContainerID: id})
	}
	if err := <-gone; err != nil && !errdefs.IsNotFound(native(err)) {
		return errors.Join(err, resumed)
	}
	return nil
}

// Update implements [runtime.Inspector]. It removes the limits that are not set in limits.
func (r *Runtime) Update(ctx context.Context, id string, limits manifest.Resources) error {
	if err := r.host.checkLimits(&limits); err != nil {
		return err
	}
	encoded, err := json.Marshal(unlimited(resources(&limits, r.host), r.host))
	if err != nil {
		return fmt.Errorf("encode limits: %w", err)
	}
	ctx = r.in(ctx)
	leave, err := r.acquireRuncSlot(ctx)
	if err != nil {
		return fmt.Errorf("set limits of container %s: %w", id, err)
	}
	defer leave()
	if _, err = r.client.TaskService().Update(ctx, &tasks.UpdateTaskRequest{ContainerID: id, Resources: resourcesAny(encoded)}); err == nil {
		_, err = r.client.ContainerService().Update(ctx, containers.Container{ID: id, Labels: map[string]string{limitsLabel: limits.Live()}}, "labels."+limitsLabel)
	}
	return wrap(err, "set limits of container %s", id)
}

// Resume implements [runtime.Inspector]. Resuming what is not paused is no error.
func (r *Runtime) Resume(ctx context.Context, id string) error {
	ctx = r.in(ctx)
	leave, err := r.acquireRuncSlot(ctx)
	if err != nil {
		return fmt.Errorf("resume container %s: %w", id, err)
	}
	defer leave()
	now, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
	if err == nil && now.Process.Status == tasktypes.Status_PAUSED {
		_, err = r.client.TaskService().Resume(ctx, &tasks.ResumeTaskRequest{ContainerID: id})
	}
	return wrap(err, "resume container %s", id)
}
