package taskrun

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// AwaitReadOnlyPath fails while a host path that had files is missing. It covers those that no task on this node writes,
// and which therefore have no volume record.
func (j *Job) AwaitReadOnlyPath(m manifest.Mount, real string) error {
	if !m.ReadOnly || data.IsSystem(m.Source) || data.IsSystem(real) {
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
			return &reasonError{catalog.VolumeDataMissing, false, fmt.Errorf("host path %s had files, and does not exist; bring it "+
				"back, or run `mkdir -p %s` on %s to start with an empty directory",
				m.Source, manifest.ShellWord(m.Source), view.NodeName(j.cfg.Node))}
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
		if vol.Kind == manifest.MountBind && manifest.IsWithin(path, vol.Name) && nodes.IsLost(view, vol.Node) {
			if _, hadFiles := identity.Get(view, vol); hadFiles {
				return true
			}
		}
	}
	return false
}
