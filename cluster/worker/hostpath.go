package worker

import (
	"os"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ResolveHostPath returns a host path without symbolic links, if policy lets a service write there. The leader must have
// reviewed the path as it is written. The service need not be deployed.
func (w *Worker) ResolveHostPath(source, stack, service, path string) (string, error) {
	view := w.cfg.Log.View()
	j := job{Worker: w, source: source, stack: manifest.Stack{Name: stack}}
	j.task.Task = state.Task{Stack: stack, Service: service}
	j.task.Spec.Name = service
	svc, _ := view.Services.Get(j.task.Key())
	st, _ := view.Stacks.Get(stack)
	if spec := view.FindSpec(svc.Value.Target); spec != nil && st.Value.Applied != nil {
		j.task.Task.Spec = svc.Value.Target
		j.task.Spec = *spec
		j.stack = view.ReleaseOf(&st.Value, service, svc.Value.Target).Stack
	}
	return j.resolveHostPath(path, false)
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
