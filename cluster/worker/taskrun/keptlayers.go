package taskrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// layerRecord says which containers may take a layer over.
type layerRecord struct {
	Task      state.Task       `json:"task"` // the last user
	ID        string           `json:"id"`   // of that task's container
	Container string           `json:"container"`
	Inputs    string           `json:"inputs"` // hash of the image and the environment
	Spec      manifest.Service `json:"spec"`
	// Hooks has how long each post_start hook took when it first succeeded on these files.
	Hooks []manifest.Duration `json:"hooks,omitempty"`
}

// LayerRoot returns the directory with the records of kept layers.
func (h *Host) LayerRoot() string { return filepath.Join(h.cfg.DataRoot, "task-layers") }

// LayerDir returns the directory with the records of a task's kept layers.
func (h *Host) LayerDir(t *state.Task) string {
	return filepath.Join(h.LayerRoot(), url.PathEscape(state.SlotKey(t.Key(), t.Slot)))
}

// readLayers returns the records of a slot by layer. An unreadable one is empty, and so matches nothing.
func readLayers(dir string) map[string]layerRecord {
	entries, _ := os.ReadDir(dir) // a slot's first task finds none
	out := map[string]layerRecord{}
	for _, e := range entries {
		var rec layerRecord
		if data, err := os.ReadFile(filepath.Join(dir, e.Name())); err != nil || json.Unmarshal(data, &rec) != nil {
			rec = layerRecord{}
		}
		out[e.Name()] = rec
	}
	return out
}

// claimLayer returns the name of the layer for a new container, or "" if it is not to be kept.
func (j *Job) claimLayer(ctx context.Context, spec *runtime.ContainerSpec) (string, error) {
	_, canKeep := j.cfg.Runtime.(runtime.LayerKeeper)
	if !canKeep || j.Task.Spec.ContainerFiles != manifest.KeepFiles || spec.Spec.PreStart {
		return "", nil
	}
	j.layerLock.Lock()
	defer j.layerLock.Unlock()
	dir := j.LayerDir(&j.Task.Task)
	mine := layerRecord{j.Task.Task, spec.ID, spec.Spec.Name, manifest.Hash([]any{spec.Digest, spec.Spec.Env}), j.Task.Spec, nil}
	// A joined service's container keeps its ID when its environment changes.
	layer, newest := spec.ID+"-"+manifest.Hash(mine)[:8], 0
	for name, rec := range readLayers(dir) {
		hasSameInputs := rec.Inputs == mine.Inputs || rec.Inputs == spec.Digest // see keepOwnLayers
		if rec.Container != mine.Container || !hasSameInputs || rec.Task.Gen <= newest {
			continue
		}
		isFree, err := j.canTakeOver(ctx, name, &rec)
		if err != nil {
			return "", err
		}
		if isFree {
			layer, newest = name, rec.Task.Gen
			mine.Hooks = rec.Hooks
		}
	}
	for name, rec := range readLayers(dir) {
		if rec.ID == mine.ID && name != layer { // an update has replaced that container
			rec.ID = ""
			if err := j.writeLayerRecord(filepath.Join(dir, name), manifest.Canonical(rec)); err != nil {
				return "", err
			}
		}
	}
	return layer, j.writeLayerRecord(filepath.Join(dir, layer), manifest.Canonical(mine))
}

// keepOwnLayers precedes the removal of the action's containers. It keeps the files of those that were created before a
// change in place asked for that. Their records have only the image as inputs.
func (j *Job) keepOwnLayers(ctx context.Context) {
	keeper, canKeep := j.cfg.Runtime.(runtime.LayerKeeper)
	if !canKeep || j.Task.Spec.ContainerFiles != manifest.KeepFiles {
		return
	}
	j.layerLock.Lock()
	defer j.layerLock.Unlock()
	for _, id := range j.Action.Containers {
		if file, _ := j.findLayer(id); file != "" {
			continue
		}
		c, err := j.cfg.Runtime.Get(ctx, id)
		if own := j.Task.Spec.Container(c.Labels[LabelContainer]); own != nil && own.PreStart {
			continue
		}
		if err == nil {
			rec := layerRecord{j.Task.Task, id, c.Labels[LabelContainer], c.Digest, j.Task.Spec, nil}
			err = j.writeLayerRecord(filepath.Join(j.LayerDir(&j.Task.Task), id), manifest.Canonical(rec))
		}
		if err == nil {
			err = keeper.KeepOwnLayer(ctx, id)
		}
		if err != nil && !errors.Is(err, runtime.ErrNotFound) {
			j.log.Warn("failed to keep the files of a container", "task", j.Task.ID, "err", err)
		}
	}
}

// findLayer returns the file and the record of a container's layer. The file is "" if the layer is not kept.
func (j *Job) findLayer(id string) (file string, rec layerRecord) {
	dir := j.LayerDir(&j.Task.Task)
	for name, rec := range readLayers(dir) {
		if rec.ID == id {
			return filepath.Join(dir, name), rec
		}
	}
	return "", layerRecord{}
}

// recordHook notes that the next post_start hook of a container has succeeded on its files.
func (j *Job) recordHook(id string, took time.Duration) {
	j.layerLock.Lock()
	defer j.layerLock.Unlock()
	file, rec := j.findLayer(id)
	if file == "" {
		return
	}
	rec.Hooks = append(rec.Hooks, manifest.Duration(took))
	if err := j.writeLayerRecord(file, manifest.Canonical(rec)); err != nil {
		j.log.Warn("failed to record that a hook has succeeded", "task", j.Task.ID, "err", err)
	}
}

// writeLayerRecord does not sync the record, which would slow each start; neither are the files of the layer.
func (h *Host) writeLayerRecord(file string, record []byte) error {
	tmp := filepath.Join(h.LayerRoot(), ".new")
	err := os.MkdirAll(filepath.Dir(file), 0o700)
	if err == nil {
		err = os.WriteFile(tmp, record, 0o600)
	}
	if err == nil {
		return os.Rename(tmp, file)
	}
	// A restart must work on a full disk, where only the blocks of the old record can be written.
	if old, openErr := os.OpenFile(file, os.O_WRONLY, 0); openErr == nil {
		if _, err = old.Write(record); err == nil {
			err = old.Truncate(int64(len(record)))
		}
		err = errors.Join(err, old.Close())
	}
	return err
}

// canTakeOver reports whether the task may use a layer of its slot that has the right image and environment.
func (j *Job) canTakeOver(ctx context.Context, layer string, rec *layerRecord) (bool, error) {
	if rec.Task.ID == j.Task.ID {
		was, now := rec.Spec.Only([]string{rec.Container}), j.Task.Spec.Only([]string{rec.Container})
		isRenewed := rec.Task.Renewals[rec.Container].Gen != j.Task.Renewals[rec.Container].Gen
		return !isRenewed || manifest.EffectOf(was, now) != manifest.Replace || manifest.KeepsContainers(was, now), nil
	}
	view := j.cfg.Log.View()
	svc, _ := view.Services.Get(j.Task.Key())
	last, isKnown := view.Tasks.Get(rec.Task.ID)
	isWanted := isKnown && last.Value.Desired == state.DesiredRun
	isReset := rec.Task.Restart < svc.Value.Fresh
	for i := range rec.Spec.Containers { // another build may have given the same image
		was := &rec.Spec.Containers[i]
		if c := j.Task.Spec.Container(was.Name); c != nil && c.IsBuilt() {
			was.Image, was.Builds = c.Image, c.Builds
		}
	}
	isRestart := manifest.EffectOf(&rec.Spec, &j.Task.Spec) != manifest.Replace
	hasNewContent := !isRestart && view.Format >= state.CopiesFormat && manifest.KeepsContainers(&rec.Spec, &j.Task.Spec)
	switch {
	case isReset || rec.Task.Gen >= j.Task.Gen || j.Task.Spec.Job() || !isRestart && !hasNewContent:
		return false, nil
	case isWanted && hasNewContent && j.needsFilesOf(ctx, layer, rec): // the leader then stops the old task first
		return false, &reasonError{catalog.TaskDataAwaited, false, fmt.Errorf("waiting for %s to release its files", rec.Task.ID)}
	case isWanted:
		return false, nil
	}
	if _, err := j.cfg.Runtime.Get(ctx, rec.ID); rec.ID != "" && !errors.Is(err, runtime.ErrNotFound) {
		inUse := errors.Join(fmt.Errorf("its files are still used by container %s", rec.ID), err)
		return false, &reasonError{id: catalog.TaskCreate, err: inUse} // no fault: that container is being removed
	}
	return true, nil
}

// isLayerNeeded reports whether a layer is in use, or may be taken over by a later task of its slot.
func isLayerNeeded(view *state.View, rec *layerRecord, leaving string) bool {
	if view.Tasks.Ref(rec.Task.ID) != nil && rec.Task.ID != leaving && rec.ID != "" {
		return true
	}
	svc := view.Services.Ref(rec.Task.Key())
	if svc == nil || svc.Value.Removing || rec.Spec.Job() || rec.Task.Restart < svc.Value.Fresh {
		return false
	}
	if svc.Value.Step != state.StepDone { // a rollback gets the old files back
		return true
	}
	target, _ := view.Specs.Get(svc.Value.Target)
	replicas := svc.Value.Replicas(&target.Value.Service)
	if replicas > 0 && rec.Task.Slot > replicas && !rec.Spec.IsGlobal() {
		return false
	}
	for id, t := range view.TasksIn(state.SlotKey(rec.Task.Key(), rec.Task.Slot)) {
		if r, _ := view.Reports.Get(id); id != leaving && t.Value.Desired == state.DesiredRun && r.Value.Running() {
			return false // it has its own
		}
	}
	return true
}

// RemoveUnneededLayers removes the layers of a slot that no task will use. leaving is a task whose containers were just
// removed, or "".
func (h *Host) RemoveUnneededLayers(ctx context.Context, dir, leaving string) {
	keeper, canKeep := h.cfg.Runtime.(runtime.LayerKeeper)
	if !canKeep || !h.cfg.Log.Settled() {
		return
	}
	for _, layer := range h.findUnneededLayers(dir, leaving) {
		// Such a layer matches no task, so the lock is not needed.
		_, err := h.cfg.Runtime.Get(ctx, layer.ID)
		if layer.ID != "" && !errors.Is(err, runtime.ErrNotFound) {
			continue
		}
		if err = h.keepLayer(ctx, layer); err == nil {
			err = keeper.RemoveLayer(ctx, layer.name)
		}
		if err == nil {
			err = os.RemoveAll(filepath.Join(dir, layer.name))
		}
		if err != nil && ctx.Err() == nil {
			h.log.Warn("failed to remove the files of a replaced container; retrying", "err", err)
		}
	}
	h.layerLock.Lock()
	defer h.layerLock.Unlock()
	_ = os.Remove(dir) // only if it is empty
}

type unneededLayer struct {
	name string
	layerRecord
}

// findUnneededLayers also clears the inputs in their records, so that no task takes them over any more.
func (h *Host) findUnneededLayers(dir, leaving string) (layers []unneededLayer) {
	h.layerLock.Lock()
	defer h.layerLock.Unlock()
	view := h.cfg.Log.View()
	for name, rec := range readLayers(dir) {
		if rec.Inputs != "" && isLayerNeeded(view, &rec, leaving) {
			continue
		}
		rec.Inputs = ""
		if h.writeLayerRecord(filepath.Join(dir, name), manifest.Canonical(rec)) == nil {
			layers = append(layers, unneededLayer{name, rec})
		}
	}
	return layers
}
