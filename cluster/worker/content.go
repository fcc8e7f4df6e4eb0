package worker

import (
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PrivateCopy returns the path of a container's own copy of a content mount, or "" if it mounts the shared one.
func (w *Worker) PrivateCopy(task string, c *manifest.Container, m manifest.Mount) string {
	path := taskrun.CopyPath(w.host.TaskContent(task), c, m)
	if _, err := os.Lstat(path); err != nil {
		return ""
	}
	return path
}

// removeStaleContent removes the copies of tasks that disappeared while no worker was running.
func (w *Worker) removeStaleContent() {
	entries, err := os.ReadDir(w.host.ContentRoot())
	if err != nil || w.isBehind || w.observingSince.Load() != nil {
		return
	}
	known := map[string]bool{}
	for task := range w.memory {
		known[taskrun.FileName(task)] = true
	}
	for _, c := range w.containers {
		known[taskrun.FileName(c.Task)] = true
	}
	for _, e := range entries {
		if known[e.Name()] {
			continue
		}
		if err := os.RemoveAll(filepath.Join(w.host.ContentRoot(), e.Name())); err != nil {
			w.log.Warn("failed to remove the files of a removed task", "err", err)
		}
	}
}

// MountedContent returns the digests of the repository files that this node's tasks mount or are about to, or nil while
// that is unknown. It may be called from any goroutine.
func (w *Worker) MountedContent() map[string]bool {
	observed := w.observedSpecs.Load()
	if observed == nil {
		return nil
	}
	view := w.cfg.Log.View()
	digests := map[string]bool{}
	add := func(hash string) {
		for _, digest := range gc.BlobsOf(view.ServiceSpec(hash)) {
			digests[digest] = true
		}
	}
	for id, t := range view.Tasks.All() {
		if r, _ := view.Reports.Get(id); t.Value.Node == w.cfg.Node && r.Value.Phase != state.PhaseGone {
			add(t.Value.Spec)
		}
	}
	for task, createdWith := range *observed {
		t := view.Tasks.Ref(task)
		if t == nil {
			return nil // the view is behind, or the containers are about to be removed
		}
		add(t.Value.Spec)
		add(createdWith)
	}
	for digest := range w.lentContent.Range {
		digests[digest.(string)] = true
	}
	return digests
}
