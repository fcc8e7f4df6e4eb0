package datasafety

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file remembers which writable host paths have had files, and keeps tasks from creating those again empty.

// searchTimeout limits the search for the first file of a host path.
const searchTimeout = time.Second

// runHostPaths has a loop of its own, because a host path may be on a file server that hangs.
func (w identityWatch) runHostPaths(ctx context.Context, s control.State) error {
	return w.repeat(ctx, s, "host-paths", func(v *state.View) []state.Item { return w.surveyHostPaths(ctx, v) })
}

func (w identityWatch) surveyHostPaths(ctx context.Context, v *state.View) (items []state.Item) {
	if v.Format < hostpath.Format {
		return nil
	}
	for _, record := range v.Volumes.Below(state.VolumeKey(w.node, manifest.MountBind, "")) {
		vol := record.Value
		e, hadFiles := identity.Get(v, vol)
		if isAccepted := w.wasMissing[vol.Name] && !hadFiles; isAccepted && w.forgetDisk != nil {
			w.forgetDisk(vol.Name)
		}
		delete(w.wasMissing, vol.Name)
		isAbandoned := !v.Stacks.Has(vol.Stack) && !volumes.IsUsed(v, vol)
		switch {
		case isAbandoned || data.IsSystem(vol.Name):
			if hadFiles {
				items = append(items, identity.Clear(v, vol))
			}
		case hadFiles || hasLastingFiles(ctx, vol.Name):
			id := identity.Identity{ID: identity.Arrived, Problem: w.disk.Verify(vol, e.Value)}
			if id.Problem != "" {
				w.wasMissing[vol.Name] = true
			}
			if id != e.Value {
				items = append(items, state.Item{identity.Put(vol, e.Version, id)})
			}
		}
	}
	return items
}

func hasLastingFiles(ctx context.Context, path string) bool {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	found, _ := hostpath.HasFiles(ctx, path) // the next survey tries again
	return found && !hostpath.IsInMemory(path)
}

// checkHostPath returns an error if a service would create a missing host path, by a mount of it or of a path in it.
func (w identityWatch) checkHostPath(v *state.View, spec *manifest.Service, vol state.Volume) error {
	if vol.Kind != manifest.MountBind || v.Format < hostpath.Format {
		return nil
	}
	if !mountsWithin(spec, vol.Name) || volumeid.CheckDisk(v, w.disk, "", vol) == nil {
		return nil
	}
	return fmt.Errorf("host path %s had files, and no longer exists; bring it back, or run `gitopsctl volume accept %s` "+
		"to start with an empty directory", vol.Name, manifest.ShellWord(volumes.Key(vol)))
}

// mountsWithin reports whether a service mounts a host path, or a path in it.
func mountsWithin(spec *manifest.Service, path string) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
			return m.Kind == manifest.MountBind && manifest.IsWithin(m.Source, path)
		})
	})
}
