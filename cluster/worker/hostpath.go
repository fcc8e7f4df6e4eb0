package worker

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/internal/hostpath"
	"github.com/gitopsd/gitopsd/cluster/internal/volumeid"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ResolveHostPath returns a host path without symbolic links, if policy lets a service write there. The leader must have
// reviewed the path as it is written. The service need not be deployed.
func (w *Worker) ResolveHostPath(source, stack, service, path string) (string, error) {
	return w.jobOf(source, stack, service).resolveHostPath(path, false)
}

// ResolveReadableHostPath is [Worker.ResolveHostPath] for a path that is only read.
func (w *Worker) ResolveReadableHostPath(source, stack, service, path string) (string, error) {
	return w.jobOf(source, stack, service).resolveHostPath(path, true)
}

// jobOf returns a job that can check the mounts of a service.
func (w *Worker) jobOf(source, stack, service string) *job {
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
	return &j
}

// CheckHostPaths returns why a task with a spec would wait for the disk of a host path, or for a read-only one.
func (w *Worker) CheckHostPaths(spec *manifest.Service) error {
	j := job{Worker: w}
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].Mounts {
			if m.Kind != manifest.MountBind {
				continue
			}
			real, err := resolveLinks(m.Source)
			if err == nil {
				err = cmp.Or(j.awaitDisk(m.Source, real), j.awaitReadOnlyPath(m, real))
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

// awaitReadOnlyPath fails while a host path that had files is missing. It covers those that no task on this node writes,
// and which therefore have no volume record.
func (j *job) awaitReadOnlyPath(m manifest.Mount, real string) error {
	if !m.ReadOnly || hostpath.IsSystem(m.Source) || hostpath.IsSystem(real) {
		return nil
	}
	view := j.cfg.Log.View()
	if view.Volumes.Has(state.VolumeKey(j.cfg.Node, m.Kind, m.Source)) {
		return nil
	}
	marker := filepath.Join(j.cfg.DataRoot, "host-paths", manifest.Hash(m.Source)[:32])
	switch info, err := os.Stat(real); {
	case errors.Is(err, os.ErrNotExist):
		if !hostpath.IsMissing(marker) || hadFilesOnLostNode(view, m.Source) {
			return &reasonError{ReasonDataMissing, false, fmt.Errorf("host path %s had files, and does not exist; bring it "+
				"back, or run `mkdir -p %[1]q` on %s to start with an empty directory", m.Source, view.NodeName(j.cfg.Node))}
		}
	case err != nil:
	case isVacant(real) || hostpath.IsInMemory(real) || info.Mode().Type()&^os.ModeDir != 0:
		_ = os.Remove(marker) // most paths have none
	default:
		_ = os.MkdirAll(filepath.Dir(marker), 0o700) // a full disk must not keep the task from starting
		_ = os.WriteFile(marker, nil, 0o600)
	}
	return nil
}

// hadFilesOnLostNode reports whether a path is in a host path that awaits its restore, as on a rebuilt machine.
func hadFilesOnLostNode(view *state.View, path string) bool {
	for _, e := range view.Volumes.All() {
		vol := e.Value
		if vol.Kind == manifest.MountBind && manifest.IsWithin(path, vol.Name) && reconcile.IsNodeLost(view, vol.Node) {
			if _, hadFiles := volumeid.Get(view, vol); hadFiles {
				return true
			}
		}
	}
	return false
}
