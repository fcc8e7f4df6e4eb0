package volumeops

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file proves that restoring a failed task's checkpoints hides no write that anybody relies on. The evidence is in
// memory, so the stack stalls if the agent restarts meanwhile.

// watch follows a task from its checkpoint until its rollout has ended.
type watch struct {
	task  state.Task
	since time.Time
	// volumes are restored. The task can also write to the paths in others, which must thus stay unchanged.
	volumes []state.Volume
	places  []*place // of volumes
	others  []string

	objection  atomic.Pointer[string]
	hasStopped atomic.Bool
}

// clockTick covers the coarse clock from which the kernel takes the times of files.
const clockTick = 10 * time.Millisecond

const (
	objectionContact = "it has exchanged data with a client or server"
	objectionSocket  = "a client may have reached it through a Unix socket"
)

func (w *watch) object(why string) { w.objection.CompareAndSwap(nil, &why) }

func (k *keeper) watchOf(task string) *watch {
	stored, _ := k.watches.Load(task)
	w, _ := stored.(*watch)
	return w
}

// beginWatch marks the drafts that only a task uses as exclusive, if all its other effects can be observed.
func (k *keeper) beginWatch(task string, drafts, stopped []*draft) {
	v := k.View()
	e, _ := v.Tasks.Get(task)
	spec := v.ServiceSpec(e.Value.Spec)
	w := &watch{task: e.Value, since: time.Now().Add(-clockTick)}
	for _, d := range drafts {
		if d.hadSocket && !d.IsIndirect {
			w.object(objectionSocket)
		}
		switch {
		case d.IsIndirect: // a connection shows its use
		case d.place == nil:
			return
		case d.Skipped != "" || d.IsShared || !slices.Contains(stopped, d):
			w.others = append(w.others, d.place.outside(d.place.path))
		default:
			w.volumes = append(w.volumes, d.Volume)
			w.places = append(w.places, d.place)
			for _, rel := range d.LeftOut {
				w.others = append(w.others, filepath.Join(d.place.outside(d.place.path), rel))
			}
		}
	}
	w.others = slices.DeleteFunc(w.others, func(path string) bool { // one host path of the task inside another
		return slices.ContainsFunc(w.volumes, func(vol state.Volume) bool { return vol.Name == path })
	})
	isObservable := spec.NetworkMode != "host" && workflow.SharedStorageOf(v, e.Value.Stack, spec) == ""
	if len(w.volumes) == 0 || !isObservable || spec.Job() {
		return
	}
	if err := k.Worker.WatchContact(task); err != nil {
		k.Logger.Warn("cannot watch for clients; a failure will not be undone automatically", "task", task, "err", err)
		return
	}
	k.watches.Store(task, w)
	for _, d := range drafts {
		d.IsExclusive = slices.Contains(w.volumes, d.Volume)
	}
}

// noteStart objects to restoring the volumes on which another task starts.
func (k *keeper) noteStart(task state.Task) {
	spec := k.View().ServiceSpec(task.Spec)
	for _, stored := range k.watches.Range {
		w := stored.(*watch)
		isMounted := func(vol state.Volume) bool { return reconcile.MountsVolume(task, spec, vol) }
		if w.task.ID != task.ID && slices.ContainsFunc(w.volumes, isMounted) {
			w.object(task.ID + " has used the data since")
		}
	}
}

// NoteAccess implements [worker.DataKeeper].
func (k *keeper) NoteAccess(task string) {
	if w := k.watchOf(task); w != nil {
		w.object("an operator has worked in the new task")
	}
}

// AfterStop implements [worker.DataKeeper].
func (k *keeper) AfterStop(task string) {
	k.requests.Delete(task)
	if w := k.watchOf(task); w != nil && !w.hasStopped.Load() {
		if k.Worker.HasContact(task) {
			w.object(objectionContact)
		}
		w.hasStopped.Store(true)
	}
}

// dropWatches forgets the tasks whose rollouts have ended.
func (k *keeper) dropWatches(v *state.View) {
	for task, stored := range k.watches.Range {
		if svc, _ := v.Services.Get(stored.(*watch).task.Key()); svc.Value.Step == state.StepDone {
			k.watches.Delete(task)
		}
	}
}

// checkUndo returns why an automatic restore must not go on. It is called before the task stops, and again after.
func (j *job) checkUndo(ctx context.Context) error {
	if j.op.Undoes == "" || j.op.Phase != workflow.Preparing && j.op.Phase != workflow.Swapping {
		return nil
	}
	if j.interrupted && j.hasBegunPatch() { // an earlier agent has made these checks
		return nil
	}
	undo, _ := state.Undos.Get(j.View(), j.op.Undoes)
	w := j.keeper.watchOf(undo.Value.Task)
	if w == nil {
		return errors.New("the agent has restarted, and cannot tell whether a client has reached the new version")
	}
	if len(w.volumes) != len(j.op.Parts) {
		w.object("a part of its checkpoint was deleted")
	}
	if !w.hasStopped.Load() && (j.op.Phase == workflow.Swapping || j.Worker.HasContact(w.task.ID)) {
		w.object(objectionContact)
	}
	ctx, cancel := context.WithTimeout(ctx, finalTimeout)
	defer cancel()
	if slices.ContainsFunc(w.places, func(p *place) bool { return mayHaveSocket(ctx, p) }) {
		w.object(objectionSocket)
	}
	for _, path := range w.others {
		if w.objection.Load() == nil && mayHaveChanged(ctx, path, w.since) {
			w.object("it may have written to " + path + ", which is shared or has no checkpoint")
		}
	}
	if why := w.objection.Load(); why != nil {
		return errors.New(*why)
	}
	return nil
}

// mayHaveChanged reports whether a tree has changed after a time, has a socket, or cannot be read completely.
func mayHaveChanged(ctx context.Context, tree string, since time.Time) bool {
	return filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		var st unix.Stat_t
		switch err = cmp.Or(err, ctx.Err(), unix.Lstat(path, &st)); {
		case err != nil:
			return err
		case entry.IsDir() && entry.Name() == volume.WorkDir:
			return fs.SkipDir
		case entry.Type() == fs.ModeSocket || time.Unix(st.Ctim.Unix()).After(since):
			return fs.ErrExist
		}
		return nil
	}) != nil
}

// mayHaveSocket reports whether a place has a Unix socket, or cannot be searched in time.
func mayHaveSocket(ctx context.Context, p *place) bool {
	tree := p.outside(p.path)
	return filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil: // a running program has removed it
		case entry.IsDir() && p.skips(strings.TrimPrefix(path, tree+"/")):
			return fs.SkipDir
		case entry.Type() == fs.ModeSocket:
			return fs.ErrExist
		}
		return ctx.Err()
	}) != nil
}
