package worker

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ResolveHostPath returns a host path without symbolic links, if policy lets a service write there. The leader must have
// reviewed the path as it is written. The service need not be deployed.
func (w *Worker) ResolveHostPath(source, stack, service, path string) (string, error) {
	return w.jobOf(source, stack, service).ResolveHostPath(path, false)
}

// ResolveReadableHostPath is [Worker.ResolveHostPath] for a path that is only read.
func (w *Worker) ResolveReadableHostPath(source, stack, service, path string) (string, error) {
	return w.jobOf(source, stack, service).ResolveHostPath(path, true)
}

// MountServedVolume mounts a service's volume on a file server at a directory of the host.
func (w *Worker) MountServedVolume(ctx context.Context, source, stack, service, name, dir string) (unmount func() error, err error) {
	declared := w.jobOf(source, stack, service).Stack.Volumes
	at := slices.IndexFunc(declared, func(v manifest.Volume) bool { return v.Name == name && !v.Local() })
	mounter, canMount := w.cfg.Runtime.(runtime.Mounter)
	if at < 0 || !canMount {
		return nil, fmt.Errorf("%s has no volume %s on a file server", service, name)
	}
	from, err := taskrun.FileSystemOf(ctx, declared[at])
	if err != nil {
		return nil, err
	}
	return mounter.Mount(ctx, *from, dir)
}

// jobOf returns a job that can check the mounts of a service.
func (w *Worker) jobOf(source, stack, service string) *taskrun.Job {
	view := w.cfg.Log.View()
	j := taskrun.Job{Host: &w.host, Source: source, Stack: manifest.Stack{Name: stack}}
	j.Task.Task = state.Task{Stack: stack, Service: service}
	j.Task.Spec.Name = service
	svc, _ := view.Services.Get(j.Task.Key())
	st, _ := view.Stacks.Get(stack)
	if spec := view.FindSpec(svc.Value.Target); spec != nil && st.Value.Applied != nil {
		j.Task.Task.Spec = svc.Value.Target
		j.Task.Spec = *spec
		j.Stack = view.ReleaseOf(&st.Value, service, svc.Value.Target).Stack
	}
	return &j
}

// CheckHostPaths returns why a task with a spec would wait for the disk of a host path, or for a read-only one.
func (w *Worker) CheckHostPaths(spec *manifest.Service) error {
	j := taskrun.Job{Host: &w.host}
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].Mounts {
			if m.Kind != manifest.MountBind {
				continue
			}
			real, err := taskrun.ResolveLinks(m.Source)
			if err == nil {
				err = j.AwaitDisk(m.Source, real)
			}
			if err == nil {
				err = j.AwaitReadOnlyPath(m, real)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// SandboxHostPath returns where below its data root a [Sandbox] expects its copy of a writable host path.
func SandboxHostPath(dataRoot, stack, path string) string {
	return volume.Dir(dataRoot, "", state.Volume{Kind: manifest.MountData, Name: stack + "/" + sandboxSource(path)})
}

func sandboxSource(path string) string { return ".host-" + manifest.Hash(path)[:16] }

// withHostPathCopies returns a spec that mounts those copies instead of the host paths.
func withHostPathCopies(spec manifest.Service, dataRoot, stack string) manifest.Service {
	spec.Containers = slices.Clone(spec.Containers)
	c := spec.Main()
	c.Mounts = slices.Clone(c.Mounts)
	for i, m := range c.Mounts {
		if _, err := os.Lstat(SandboxHostPath(dataRoot, stack, m.Source)); err == nil && m.Kind == manifest.MountBind {
			c.Mounts[i] = manifest.Mount{
				Kind: manifest.MountData, Source: sandboxSource(m.Source), Target: m.Target, ReadOnly: m.ReadOnly,
			}
		}
	}
	return spec
}

// ForgetDisk ends the wait for the file system of a host path. Call it once an operator has ended the wait of the
// [DataCheck] for that path, so that one command ends both.
func (w *Worker) ForgetDisk(path string) {
	_ = os.Remove(w.host.DiskRecord(path)) // most paths have none
}
