package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lists and restores the copies of a node.

// Reasons of events.
const (
	ReasonSetAside    = "copy.kept"
	ReasonCopyEvicted = "copy.evicted"
)

// copyEventOffset separates the keys of these events from those of plans, nodes and operations.
const copyEventOffset = 8000

func copyEvent(c *state.Copy, id, format string, args ...any) state.Event {
	return state.Event{
		Kind: "volume", Stack: c.Stack, Service: c.Service, Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)},
	}
}

// publish makes the node's records match its index.
func (k *keeper) publish(ctx context.Context, events ...state.Event) error {
	k.publishing.Lock()
	defer k.publishing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	v, now, records := k.View(), k.Now(), state.Copies.OnNode(k.ID)
	var items []state.Item
	listed := map[string]bool{}
	for _, e := range k.store.List() {
		name := checkpointindex.Name(&e.Copy)
		listed[name] = !e.IsPartial
		stored, _ := records.Get(v, name)
		e.Volume.Node = k.ID // the machine may have joined again
		e.IsDiscarded = e.IsDiscarded || stored.Value.IsDiscarded
		e.Wanted = stored.Value.Wanted
		if listed[name] && !records.Has(v, name, e.Copy) {
			items = append(items, state.Item{records.Put(name, stored.Version, e.Copy)})
		}
	}
	for name, e := range records.All(v) {
		if !listed[name] {
			items = append(items, state.Item{records.Delete(name, e.Version)})
		}
	}
	for i, event := range events {
		event.Time = now.Wall.UTC()
		items = append(items, state.Item{state.Set(state.EventKey(now.Log, copyEventOffset+i), event)})
	}
	err := control.ProposeAll(ctx, k.State, "node/"+k.ID, items)
	k.areCopiesPublished.Store(err == nil)
	return err
}

// UnreportedCheckpoints returns the changes that list the checkpoints of this node's tasks that the log lacks.
func (k *keeper) UnreportedCheckpoints() []state.Item {
	if k.areCopiesPublished.Load() {
		return nil
	}
	return unreportedCheckpoints(k.View(), k.ID, k.store.List())
}

func unreportedCheckpoints(v *state.View, node string, all []checkpointindex.Entry) (items []state.Item) {
	records := state.Copies.OnNode(node)
	for _, e := range all {
		name := checkpointindex.Name(&e.Copy)
		isOfTask := e.Kind == state.CopyCheckpoint && !e.IsPartial && v.Tasks.Has(e.Task)
		if _, isListed := records.Get(v, name); isOfTask && !isListed {
			e.Volume.Node = node
			items = append(items, state.Item{records.Set(name, e.Copy)})
		}
	}
	return items
}

// stageCopy prepares the restore of a copy, which a failure does not use up.
func (j *job) stageCopy(ctx context.Context, part volumes.Part) (volumes.PartSnapshot, error) {
	staged := part.Snapshot
	err := j.eachPlace(part, func(p *place) error {
		j.keeper.lockOf(j.op.Stack).Lock() // a new checkpoint may displace this one
		defer j.keeper.lockOf(j.op.Stack).Unlock()
		e, err := j.keeper.store.Load(part.Copy, p.vol)
		if err != nil {
			return err
		}
		if e.IsPartial || !e.IsUsable() {
			return fmt.Errorf("copy %s no longer exists", part.Copy)
		}
		staged.ReplacesNothing = !exists(p.path)
		var scope *treepatch.Scope
		if e.HasList {
			var loss string
			if scope, loss, err = j.scopeOf(ctx, p, e); err != nil {
				return err
			}
			staged.Suspect = joinWarnings(staged.Suspect, loss)
		}
		if p.staysInPlace(e.LeftOut) || e.HasList {
			// The replaced data shares its unchanged files with the copy if they have one home.
			isBeside := func(home string) bool { return manifest.IsWithin(e.Path, filepath.Dir(p.outside(home))) }
			if err := p.prepareIn(0, p.homes[max(0, slices.IndexFunc(p.homes, isBeside)):]...); err != nil {
				return err
			}
			return j.planPatch(ctx, p, e.Path, e.LeftOut, scope)
		}
		if err := cmp.Or(p.prepare(), checkSpace(p.work, e.Bytes)); err != nil {
			return err
		}
		err = withReserve(ctx, p.work, func(ctx context.Context) error {
			return checkpointindex.WithPath(e.Path, func(data string) error {
				return (&filetree.Mirror{Progress: j.addProgress}).Update(ctx, data, p.file(stagedName), filetree.Pass{})
			})
		})
		if err == nil {
			_, err = filetree.Flush(p.work)
		}
		return err
	})
	return staged, err
}

// listOldData makes a copy of the data that a restore or move has replaced. What a lost node had is not listed: it may
// have the only record of acknowledged writes, and stays until it is discarded.
func (j *job) listOldData(ctx context.Context, part volumes.Part) error {
	keepsOldData := (j.op.To == j.ID) == (part.Destinations != nil) // a host path replaces its outdated original
	isReverted := j.op.Error != "" && !j.op.IsAbandoned
	if j.View().Format < state.CopiesFormat || isReverted || len(j.op.Lost) > 0 || !keepsOldData {
		return nil
	}
	j.keeper.lockOf(j.op.Stack).Lock()
	defer j.keeper.lockOf(j.op.Stack).Unlock()
	err := j.eachPlace(part, func(p *place) error {
		if has, err := p.find(journalName); err != nil || has[journalName] { // an exchange has replaced only some entries
			return err
		}
		c := j.keeper.newCopy(state.CopyReplaced, j.localVolume(p))
		c.ID = j.op.ID
		c.Stack = j.op.Stack
		c.Service = part.Service
		c.Images = j.op.Images
		c.IsInterim = j.op.Rollback == nil
		c.Path = p.outside(p.file(replacedName))
		if j.op.IsAbandoned && !exists(c.Path) { // its disk may refuse the rename too
			c.Path = p.outside(p.file(savedName))
		}
		_ = p.load(gapsName, &c.LeftOut) // only a patch has them
		c.LeftOut = append(c.LeftOut, p.leftOut...)
		c.HasList = exists(p.file(scopeName))
		if j.op.Kind == volumes.Move {
			c.Kind = state.CopyMoved
		}
		hasData, err := isPresent(c.Path)
		if err != nil {
			return err
		}
		if _, isListed := j.keeper.store.Get(c.ID, c.Volume); !isListed && hasData {
			c.Bytes = sizeOf(ctx, c.Path)
			if err := j.keeper.store.Put(checkpointindex.Entry{Copy: c}); err != nil {
				return err
			}
		}
		return j.markRestored(part, p.vol)
	})
	_ = j.keeper.publish(ctx) // the sweeper tries again
	return err
}

func (j *job) discardOldData(p *place) error {
	if err := p.discard(); err != nil {
		return err
	}
	return j.keeper.store.Remove(&state.Copy{ID: j.op.ID, Volume: j.localVolume(p)})
}

// localVolume returns the record that the data of a place has on this node.
func (j *job) localVolume(p *place) state.Volume {
	if j.op.To == j.ID && p.view != "" {
		return j.op.Arrived(p.vol)
	}
	return p.vol
}

// markRestored keeps a later rollback from restoring a copy again. After a failed update, its data is of no further use.
func (j *job) markRestored(part volumes.Part, vol state.Volume) error {
	e, err := j.keeper.store.Load(part.Copy, vol)
	if e.ID == "" || j.op.IsAbandoned || e.Taken.After(part.Snapshot.Time) { // a retry may have taken it again
		return err
	}
	if j.op.Undoes != "" && checkpointindex.RemoveData(&e.Copy) == nil {
		e.Path = ""
	}
	if e.Kind == state.CopyPruned && vol.Kind == manifest.MountVolume {
		if err := volume.MarkMade(j.cfg.DataRoot, vol.Name); err != nil {
			return err
		}
	}
	isOfRollback := e.Kind == state.CopyReplaced && !e.IsInterim && !e.IsRestored
	e.IsRestored = true
	e.IsExclusive = false
	if err := j.keeper.store.Put(e); err != nil || !isOfRollback {
		return err
	}
	return j.reverseCheckpoint(e.Copy)
}

// reverseCheckpoint follows the undo of a rollback, or the undo of that: its checkpoint is unused again, or used.
func (j *job) reverseCheckpoint(replaced state.Copy) error {
	for _, e := range slices.Backward(j.keeper.store.List()) {
		isOfVolume := e.Kind == state.CopyCheckpoint && e.Volume.Kind == replaced.Volume.Kind && e.Volume.Name == replaced.Volume.Name
		if isOfVolume && !e.IsInterim && !e.IsPartial && e.Created.Before(replaced.Created) {
			e.IsRestored = !e.IsRestored || !e.IsUsable()
			return j.keeper.store.Put(e)
		}
	}
	return nil
}

func sizeOf(ctx context.Context, path string) int64 {
	return (&place{path: path}).survey(ctx, false).bytes
}

func (k *keeper) newCopy(kind state.CopyKind, vol state.Volume) state.Copy {
	stack, _ := k.View().Stacks.Get(vol.Stack)
	now := k.Now()
	vol.Removing = nil
	vol.Stuck = nil
	return state.Copy{
		ID: checkpointindex.NewID(vol, now.Wall), Kind: kind, Source: stack.Value.Source, Stack: vol.Stack, Service: vol.Service,
		Volume: vol, Taken: now.Wall.UTC(), Created: now.Log,
	}
}

func (s *service) listCopies(_ context.Context, r api.Reader, q api.StackQuery) ([]api.DataCopy, error) {
	v, all := s.View(), []api.DataCopy{}
	for _, c := range state.CopiesOf(v, q.Stack) { // includes removed stacks
		if isShown := c.Path != "" || c.IsGap(); isShown && r.Sees(c.Stack) {
			all = append(all, api.DataCopy{
				ID: c.ID, Kind: c.Kind, Stack: c.Stack, Data: c.Volume.Name, Node: v.NodeName(c.Volume.Node),
				Taken: c.Taken, Expires: c.Taken.Add(checkpointindex.Lifetime), Bytes: c.Bytes, Path: c.Path, Skipped: c.Skipped,
				Images: slices.Compact(slices.Sorted(maps.Values(c.Images))), Returning: c.Wanted != c.Returned, Problem: c.Problem,
				Warnings: checkpoint.RestoreWarnings(v, &c), FileList: fileListOf(&c),
			})
		}
	}
	return all, nil
}

func (s *service) recoverCopy(ctx context.Context, r feature.Request, ref api.CopyRef) (api.Result, error) {
	selected, err := workflow.SelectCopies(s.View(), ref)
	if err != nil {
		return api.Result{}, err
	}
	if selected[0].Kind == state.CopyContainer {
		return s.requestFiles(ctx, r, selected[0])
	}
	if lacks := checkpoint.LackingParts(s.View(), ref.ID); volumes.NeedsPartial(lacks) && ref.Data == "" && !ref.Partial {
		return api.Result{}, api.PartialRestoreError(lacks)
	}
	op, records, err := workflow.PlanCopyRestore(s.View(), selected)
	if err != nil {
		return api.Result{}, err
	}
	op.ID = api.VolumeOperationID(r.ID)
	op.Actor = r.Actor
	op.IsPartial = ref.Partial && s.View().Format >= state.LargeDataFormat
	return s.enqueue(ctx, r, op.Kind, op.Stack, op.Summary(s.View()),
		append(records, volumes.CreateOperation(op, s.Now()))...)
}

func (s *service) discardCopy(ctx context.Context, r feature.Request, ref api.CopyRef) (api.Result, error) {
	selected, err := workflow.SelectCopies(s.View(), ref)
	if err != nil {
		return api.Result{}, err
	}
	var changes []state.Change
	for _, c := range selected {
		c.IsDiscarded = true
		changes = append(changes, state.Copies.OnNode(c.Volume.Node).Set(checkpointindex.Name(&c), c))
	}
	return r.Commit(ctx, "deleting copy "+ref.ID, changes...)
}
