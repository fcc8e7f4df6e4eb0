package volumeops

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records in which data of a new task and its databases a program of the host has written.

// hostWatch follows the directories of some drafts.
type hostWatch struct {
	events  []*os.File // a watch that the kernel has refused is nil
	refusal error      // of [watchHostWrites]
	written sync.Map   // its keys are drafts
	// unseen says, by directory, why moves, deletions and the writes of other machines or mounts go unnoticed.
	unseen map[string]error
}

// watchHost begins to watch the drafts that the undo of a task may restore.
func (k *keeper) watchHost(task string, stopped []*draft, unit []*database) *hostWatch {
	v, h := k.View(), &hostWatch{}
	drafts := slices.DeleteFunc(slices.Clone(stopped), func(d *draft) bool { return d.IsIndirect || d.IsShared })
	if len(drafts) == 0 && len(unit) == 0 {
		return h
	}
	e, _ := v.Tasks.Get(task)
	containers := v.ServiceSpec(e.Value.Spec).Containers
	for _, db := range unit {
		drafts = append(drafts, db.drafts...)
		containers = slices.Concat(containers, v.ServiceSpec(db.task.Spec).Containers)
	}
	drafts = slices.DeleteFunc(drafts, func(d *draft) bool { return d.Skipped != "" })
	var dirs []string
	for _, d := range drafts {
		dirs = append(dirs, d.place.resolved())
	}
	var mounts []manifest.Mount
	for i := range containers {
		mounts = append(mounts, containers[i].Mounts...)
	}
	found := func(path string) {
		for i, dir := range dirs {
			if !manifest.IsWithin(path, dir) {
				continue
			}
			if _, isKnown := h.written.LoadOrStore(drafts[i], true); !isKnown {
				k.Logger.Info("a program of the host has written to the data of a new task", "task", task, "file", path)
			}
		}
	}
	byScope := map[uint][]string{}
	for _, dir := range dirs {
		scope := scopeOfMark(dir, mounts)
		byScope[scope] = append(byScope[scope], dir)
	}
	for scope, some := range byScope {
		events, err := watchHostWrites(some, scope, found)
		h.events = append(h.events, events)
		h.refusal = cmp.Or(h.refusal, err)
	}
	events, unseen := watchOtherWrites(dirs, k.Worker.Cgroup(""), found)
	h.events = append(h.events, events)
	h.unseen = unseen
	return h
}

// resolved returns the host's name of a place without symbolic links, as the kernel reports it.
func (p *place) resolved() string {
	dir := p.outside(p.path)
	resolved, _ := filepath.EvalSymlinks(dir) // otherwise the watch fails
	return cmp.Or(resolved, dir)
}

// isPlainVolume reports whether a place is a volume that binds no host directory, so that only containers use it.
func (p *place) isPlainVolume() bool {
	return !p.isForeign && (p.vol.Kind == manifest.MountVolume || p.vol.Kind == manifest.MountAnonymous)
}

// objectionTo returns why a draft must not be restored unattended, or "". It names no file.
func (h *hostWatch) objectionTo(ctx context.Context, d *draft) string {
	if _, isWritten := h.written.Load(d); isWritten {
		return "a program of the host has written to " + d.Volume.Name
	}
	if why := explainRefusedWatch(d.place, h.refusal, h.unseen); why != "" && hasChanged(ctx)(d) {
		return why
	}
	return ""
}

// explainRefusedWatch returns why the errors of the two watches prevent the unattended restore of a place that has
// changed, or "". Other programs use only the directories outside the data root in the ways that the second one sees.
func explainRefusedWatch(p *place, refusal error, unseen map[string]error) string {
	if p.isForeign {
		refusal = cmp.Or(refusal, unseen[p.resolved()])
	}
	if refusal == nil || p.isPlainVolume() {
		return ""
	}
	return "the node cannot watch " + p.vol.Name + " for other writers (" + refusal.Error() + ")"
}

// endUnusedWatch ends a watch unless its task can be undone.
func (k *keeper) endUnusedWatch(task string, h *hostWatch) {
	if w := k.watchOf(task); w == nil || w.host != h {
		h.end()
	}
}

func (h *hostWatch) end() {
	for _, events := range h.events {
		_ = events.Close() // nothing was written
	}
}
