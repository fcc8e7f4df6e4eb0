package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// This file removes volumes. A volume's record in the log requests the removal and is deleted afterward, so a restarted
// agent resumes it.

// The reasons of events about the removal of a volume.
const (
	ReasonVolumeRemoved = "volume.removed"
	ReasonVolumeKept    = "volume.kept"
)

// volumeRetry is the delay before a failed removal is retried.
const volumeRetry = 30 * time.Second

// volumeState is the loop's state of volume removals and records.
type volumeState struct {
	seenIndex  uint64               // log index up to which the records were seen
	removing   map[string]bool      // removals in progress, by key
	retryAt    map[string]time.Time // when to retry failed removals
	unreported []state.Volume       // volumes of images that are not in the log yet
}

// queueVolumeRecords queues the image volumes that the log lacks for the next report.
func (w *Worker) queueVolumeRecords(found []state.Volume) {
	view := w.cfg.Log.View()
	for _, vol := range found {
		if e, known := view.Volumes.Get(state.VolumeKey(vol.Node, vol.Kind, vol.Name)); !known || e.Value.Orphan {
			w.volumes.unreported = append(w.volumes.unreported, vol)
		}
	}
}

// removeVolumes starts the removals that the log requests on this node. It returns when the next retry is due.
func (w *Worker) removeVolumes(ctx context.Context, group *sync.WaitGroup, view *state.View, now time.Time) time.Time {
	changed, complete := view.Since(w.volumes.seenIndex, "volumes")
	due := slices.ContainsFunc(slices.Collect(maps.Values(w.volumes.retryAt)), func(at time.Time) bool {
		return !now.Before(at)
	})
	if w.volumes.seenIndex > 0 && complete && len(changed) == 0 && !due || w.isBehind {
		return w.nextVolumeRetry()
	}
	w.volumes.seenIndex = view.Index
	for key, e := range view.Volumes.Below(w.cfg.Node + "/") {
		if e.Value.Removing == nil || w.volumes.removing[key] || now.Before(w.volumes.retryAt[key]) {
			continue
		}
		if view.Records.Ref(state.FinalSnapshots.Key(key)) != nil {
			continue // the volume's record is written again after the snapshot
		}
		if volumes.FindConflict(view, volumes.VolumeRemove, "", e.Value) != nil {
			w.volumes.retryAt[key] = now.Add(time.Second) // the operation fails, and may have to undo its work
			continue
		}
		w.volumes.removing[key] = true
		delete(w.volumes.retryAt, key)
		group.Go(func() {
			err := w.removeVolume(ctx, key, e)
			w.post(ctx, func() {
				delete(w.volumes.removing, key)
				if err != nil {
					w.volumes.retryAt[key] = time.Now().Add(volumeRetry)
					w.log.Warn("failed to remove a volume; retrying", "stack", e.Value.Stack, "volume", e.Value.Name,
						"err", err)
				}
			})
		})
	}
	for key := range w.volumes.retryAt {
		if e, _ := view.Volumes.Get(key); e.Value.Removing == nil { // forgotten
			delete(w.volumes.retryAt, key)
		}
	}
	return w.nextVolumeRetry()
}

// nextVolumeRetry returns when the first failed removal is due again, or zero.
func (w *Worker) nextVolumeRetry() time.Time {
	var next time.Time
	for _, at := range w.volumes.retryAt {
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

// isRemovingDataOf reports whether a volume of the task is being removed, as when a stack returns during its pruning.
// The task's writes would be deleted with it.
func (w *Worker) isRemovingDataOf(view *state.View, task string) bool {
	for key := range w.volumes.removing {
		if _, tasks := volumes.Users(view, key); slices.Contains(tasks, task) {
			return true
		}
	}
	return false
}

// removeVolume removes a volume and reports the result to the log.
func (w *Worker) removeVolume(ctx context.Context, key string, e state.Entry[state.Volume]) error {
	// The leader should prevent this. If it did not, keeping the data matters more than the request.
	if _, tasks := volumes.Users(w.cfg.Log.View(), key); len(tasks) > 0 {
		return fmt.Errorf("volume is in use by task %s", tasks[0])
	}
	vol := e.Value
	newEvent := func(id, format string, args ...any) state.Event {
		return state.Event{
			Kind: "remove", Stack: vol.Stack, Service: vol.Service,
			Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)},
		}
	}
	var kept bool
	var err error
	if w.host.DataKeeper != nil {
		err = w.host.DataKeeper.KeepVolume(ctx, vol)
	}
	if err == nil {
		kept, err = volume.Remove(w.cfg.DataRoot, vol)
	}
	if err == nil {
		err = volumeid.RemoveMarker(w.cfg.DataRoot, vol)
	}
	if err != nil {
		why := state.Reason{
			ID:      catalog.VolumeStuck,
			Message: fmt.Sprintf("volume %s could not be removed (will retry): %v", vol.Name, err),
		}
		if vol.Stuck == nil || *vol.Stuck != why {
			vol.Stuck = &why
			err = errors.Join(err, w.cfg.Log.Report(ctx, []state.Item{{state.Put(key, e.Version, vol)}},
				[]state.Event{newEvent(why.ID, "%s", why.Message)}))
		}
		return err
	}
	event := newEvent(ReasonVolumeRemoved, "volume %s and its data were removed", vol.Name)
	if kept {
		event = newEvent(ReasonVolumeKept,
			"volume %s is no longer tracked; its directory is kept because gitopsd did not create it", vol.Name)
	}
	item := append(identity.Clear(w.cfg.Log.View(), vol), state.Delete[state.Volume](key, e.Version))
	return w.cfg.Log.Report(ctx, []state.Item{item}, []state.Event{event})
}
