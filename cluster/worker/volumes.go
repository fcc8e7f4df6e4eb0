package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has volumes removed. What is to be removed the log says, in the volume's record; when it is done the record goes. So an agent that is restarted in between
// goes on where it was.

// Reasons that the removal of a volume gives.
const (
	ReasonVolumeRemoved = "volume.removed"
	ReasonVolumeKept    = "volume.kept"
	ReasonVolumeStuck   = "volume.stuck"
)

// volumeRetry is the pause before the removal of a volume is tried again.
const volumeRetry = 30 * time.Second

// volumes is what the loop knows of the removal of volumes.
type volumes struct {
	looked uint64               // index up to which the records were seen
	going  map[string]bool      // under way, by key
	again  map[string]time.Time // when to try those again that could not be removed
	found  []state.Volume       // volumes of images that are not in the log yet
}

// note has the log told of the volumes of images that it does not know.
func (w *Worker) note(found []state.Volume) {
	view := w.cfg.Log.View()
	for _, vol := range found {
		if e, known := view.Volumes.Get(state.VolumeKey(vol.Node, vol.Kind, vol.Name)); !known || e.Value.Orphan {
			w.volumes.found = append(w.volumes.found, vol)
		}
	}
}

// removeVolumes starts the removal of those volumes of this node that the log says are to go. It returns when to come again.
func (w *Worker) removeVolumes(ctx context.Context, group *sync.WaitGroup, view *state.View, now time.Time) time.Time {
	changed, complete := view.Since(w.volumes.looked, "volumes")
	due := slices.ContainsFunc(slices.Collect(maps.Values(w.volumes.again)), func(at time.Time) bool { return !now.Before(at) })
	if w.volumes.looked > 0 && complete && len(changed) == 0 && !due || !w.cfg.Log.Settled() {
		return w.nextVolume()
	}
	w.volumes.looked = view.Index
	for key, e := range view.Volumes.Below(w.cfg.Node + "/") {
		if e.Value.Removing == nil || w.volumes.going[key] || now.Before(w.volumes.again[key]) {
			continue
		}
		if view.Records.Ref(state.FinalSnapshots.Key(key)) != nil {
			continue // the volume's record is written again after the snapshot
		}
		w.volumes.going[key] = true
		delete(w.volumes.again, key)
		group.Go(func() {
			err := w.removeVolume(ctx, key, e)
			w.post(ctx, func() {
				delete(w.volumes.going, key)
				if err != nil {
					w.volumes.again[key] = time.Now().Add(volumeRetry)
					w.log.Warn("failed to remove a volume; retrying", "stack", e.Value.Stack, "volume", e.Value.Name, "err", err)
				}
			})
		})
	}
	for key := range w.volumes.again {
		if e, _ := view.Volumes.Get(key); e.Value.Removing == nil { // forgotten
			delete(w.volumes.again, key)
		}
	}
	return w.nextVolume()
}

// nextVolume is when the first of the removals that failed is to be tried again; zero = there is none.
func (w *Worker) nextVolume() time.Time {
	var next time.Time
	for _, at := range w.volumes.again {
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

// emptying says whether data that a task will have are being removed, as when a stack comes back while its volumes go: what the task writes would go with them.
func (w *Worker) emptying(view *state.View, task string) bool {
	for key := range w.volumes.going {
		if _, tasks := reconcile.VolumeUsers(view, key); slices.Contains(tasks, task) {
			return true
		}
	}
	return false
}

// removeVolume removes a volume and tells the log what became of it.
func (w *Worker) removeVolume(ctx context.Context, key string, e state.Entry[state.Volume]) error {
	if _, tasks := reconcile.VolumeUsers(w.cfg.Log.View(), key); len(tasks) > 0 { // nobody should have let that happen; the data matter more than the order
		return fmt.Errorf("volume is in use by task %s", tasks[0])
	}
	vol := e.Value
	told := func(id, format string, args ...any) state.Event {
		return state.Event{Kind: "remove", Stack: vol.Stack, Service: vol.Service, Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}}
	}
	kept, err := volume.Remove(w.cfg.DataRoot, vol)
	if err != nil {
		why := state.Reason{ID: ReasonVolumeStuck, Message: fmt.Sprintf("volume %s could not be removed (will retry): %v", vol.Name, err)}
		if vol.Stuck == nil || *vol.Stuck != why {
			vol.Stuck = &why
			err = errors.Join(err, w.cfg.Log.Report(ctx, []state.Item{{state.Put(key, e.Version, vol)}}, []state.Event{told(why.ID, "%s", why.Message)}))
		}
		return err
	}
	event := told(ReasonVolumeRemoved, "volume %s and its data were removed", vol.Name)
	if kept {
		event = told(ReasonVolumeKept, "volume %s is no longer tracked; its directory is kept because gitopsd did not create it", vol.Name)
	}
	return w.cfg.Log.Report(ctx, []state.Item{{state.Delete[state.Volume](key, e.Version)}}, []state.Event{event})
}
