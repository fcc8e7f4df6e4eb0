package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/copies"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/cluster/volume/filetree"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lists, restores and expires the copies of a node.

// Reasons of events.
const (
	ReasonCheckpointSkipped = "checkpoint.skipped"
	ReasonSetAside          = "copy.kept"
	ReasonCopyEvicted       = "copy.evicted"
)

const (
	sweepInterval = 10 * time.Second
	// maxCopies limits the records of a node.
	maxCopies = 1000
	// copyEventOffset separates the keys of these events from those of plans, nodes and operations.
	copyEventOffset = 8000
)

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
		name := copies.Name(&e.Copy)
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
	return control.ProposeAll(ctx, k.State, "node/"+k.ID, items)
}

func (k *keeper) runSweeper(ctx context.Context, _ control.State) error {
	for ctx.Err() == nil {
		v := k.View()
		if v.Format >= state.CopiesFormat {
			k.dropWatches(v)
			if err := k.publish(ctx, k.sweep(v)...); err != nil {
				k.Logger.Debug("failed to report the copies of data; retrying", "err", err)
			}
		}
		waiting, cancel := context.WithTimeout(ctx, sweepInterval)
		seen := v.Index
		control.Until(waiting, k.State, func(next *state.View) bool {
			hasChanged := next.Index > seen && state.Copies.OnNode(k.ID).Changed(next, seen)
			seen = next.Index
			return hasChanged
		})
		cancel()
	}
	return nil
}

// sweep deletes the copies that are discarded, abandoned or expired, and the oldest ones on a disk at its reserve.
func (k *keeper) sweep(v *state.View) (events []state.Event) {
	all := k.store.List()
	for i, listed := range all {
		if !k.lockOf(listed.Stack).TryLock() { // a checkpoint is being taken
			continue
		}
		e, exists := k.store.Get(listed.ID, listed.Volume)
		isOver := k.isOver(v, &e)
		isFull := e.Path != "" && errors.Is(checkSpace(filepath.Dir(e.Path), 0), syscall.ENOSPC)
		if exists && (isOver || isFull || len(all)-i > maxCopies) && !isInUse(v, e.ID) {
			k.drafts.Delete(copies.Name(&e.Copy))
			if err := k.store.Remove(&e.Copy); err != nil {
				k.Logger.Warn("failed to delete a copy; retrying", "path", e.Path, "err", err)
			} else if !isOver {
				_, _ = filetree.Flush(filepath.Dir(filepath.Dir(e.Path))) // btrfs frees the space only then
				events = append(events, copyEvent(&e.Copy, ReasonCopyEvicted,
					"copy %s of %s was deleted early, to make room on its node", e.ID, e.Volume.Name))
			}
		}
		k.lockOf(listed.Stack).Unlock()
	}
	return events
}

func (k *keeper) isOver(v *state.View, e *copies.Entry) bool {
	if e.IsPartial {
		_, hasDraft := k.drafts.Load(copies.Name(&e.Copy))
		return !hasDraft || !k.View().Tasks.Has(e.Task)
	}
	record, _ := state.Copies.OnNode(k.ID).Get(v, copies.Name(&e.Copy))
	// Both clocks must agree, because either may jump: the node's when it is set, and the log's in another cluster.
	hasExpired := time.Since(e.Taken) > copies.Lifetime && k.Now().Log.Sub(e.Created).Abs() > copies.Lifetime
	return record.Value.IsDiscarded || hasExpired
}

// isInUse reports whether an operation is restoring a copy, or has not finished setting it aside.
func isInUse(v *state.View, id string) bool {
	return slices.ContainsFunc(workflow.All(v), func(e state.Entry[workflow.Operation]) bool {
		op := &e.Value
		isSource := slices.ContainsFunc(op.Parts, func(p workflow.Part) bool { return p.Copy == id })
		return isSource && !op.IsDecided() || op.ID == id && op.Phase == workflow.Cleaning
	})
}

// stageCopy duplicates a copy next to its volume, so that a restore that fails does not use it up.
func (j *job) stageCopy(ctx context.Context, part workflow.Part) (workflow.Snapshot, error) {
	staged := part.Snapshot
	err := j.eachPlace(part, func(p *place) error {
		j.keeper.lockOf(j.op.Stack).Lock() // a new checkpoint may displace this one
		defer j.keeper.lockOf(j.op.Stack).Unlock()
		e, isKnown := j.keeper.store.Get(part.Copy, p.vol)
		if !isKnown || e.IsPartial || !e.IsUsable() {
			return fmt.Errorf("copy %s no longer exists", part.Copy)
		}
		staged.ReplacesNothing = !exists(p.path)
		disk := p.outside(p.work)
		if err := cmp.Or(p.prepare(), checkSpace(disk, e.Bytes)); err != nil {
			return err
		}
		err := withReserve(ctx, disk, func(ctx context.Context) error {
			return copies.WithPath(e.Path, func(data string) error {
				return new(filetree.Mirror).Update(ctx, data, p.file(stagedName), filetree.Pass{})
			})
		})
		if keepsDirectory := p.view != "" || len(e.LeftOut) > 0; err == nil && keepsDirectory {
			err = p.store(gapsName, e.LeftOut)
		}
		if err == nil {
			_, err = filetree.Flush(p.work)
		}
		return err
	})
	return staged, err
}

// listOldData makes a copy of the data that a successful restore or move has replaced. What a lost node had is not
// listed: it may have the only record of acknowledged writes, and stays until it is discarded.
func (j *job) listOldData(ctx context.Context, part workflow.Part) error {
	keepsOldData := (j.op.To == j.ID) == (part.Destinations != nil) // a host path replaces its outdated original
	if j.View().Format < state.CopiesFormat || j.op.Error != "" || len(j.op.Lost) > 0 || !keepsOldData {
		return nil
	}
	j.keeper.lockOf(j.op.Stack).Lock()
	defer j.keeper.lockOf(j.op.Stack).Unlock()
	err := j.eachPlace(part, func(p *place) error {
		c := j.keeper.newCopy(state.CopyReplaced, j.localVolume(p))
		c.ID = j.op.ID
		c.Stack = j.op.Stack
		c.Service = part.Service
		c.Images = j.op.Images
		c.IsInterim = j.op.Rollback == nil
		c.Path = p.outside(p.file(replacedName))
		_ = p.load(gapsName, &c.LeftOut) // only an exchange has them
		c.LeftOut = append(c.LeftOut, p.leftOut...)
		if j.op.Kind == workflow.Move {
			c.Kind = state.CopyMoved
		}
		if _, isListed := j.keeper.store.Get(c.ID, c.Volume); !isListed && exists(c.Path) {
			c.Bytes = sizeOf(ctx, c.Path)
			if err := j.keeper.store.Put(copies.Entry{Copy: c}); err != nil {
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
func (j *job) markRestored(part workflow.Part, vol state.Volume) error {
	e, isKnown := j.keeper.store.Get(part.Copy, vol)
	if !isKnown || e.Taken.After(part.Snapshot.Time) { // a retry has taken it again
		return nil
	}
	if j.op.Undoes != "" && copies.RemoveData(&e.Copy) == nil {
		e.Path = ""
	}
	if e.Kind == state.CopyPruned && vol.Kind == manifest.MountVolume {
		if err := volume.MarkMade(j.cfg.DataRoot, vol.Name); err != nil {
			return err
		}
	}
	e.IsRestored = true
	e.IsExclusive = false
	return j.keeper.store.Put(e)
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
		ID: copies.NewID(vol, now.Wall), Kind: kind, Source: stack.Value.Source, Stack: vol.Stack, Service: vol.Service,
		Volume: vol, Taken: now.Wall.UTC(), Created: now.Log,
	}
}

func (s *service) listCopies(_ context.Context, r api.Reader, q api.StackQuery) ([]api.DataCopy, error) {
	v, all := s.View(), []api.DataCopy{}
	for _, c := range state.CopiesOf(v, q.Stack) { // includes removed stacks
		if isShown := c.Path != "" || c.IsGap(); isShown && r.Sees(c.Stack) {
			all = append(all, api.DataCopy{
				ID: c.ID, Kind: c.Kind, Stack: c.Stack, Data: c.Volume.Name, Node: v.NodeName(c.Volume.Node),
				Taken: c.Taken, Expires: c.Taken.Add(copies.Lifetime), Bytes: c.Bytes, Path: c.Path, Skipped: c.Skipped,
				Images: slices.Compact(slices.Sorted(maps.Values(c.Images))), Returning: c.Wanted != c.Returned, Problem: c.Problem,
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
	op, records, err := workflow.PlanCopyRestore(s.View(), selected)
	if err != nil {
		return api.Result{}, err
	}
	op.ID = api.VolumeOperationID(r.ID)
	op.Actor = r.Actor
	return s.enqueue(ctx, r, op.Stack, op.Summary(s.View()), append(records, workflow.Create(op, s.Now()))...)
}

func (s *service) discardCopy(ctx context.Context, r feature.Request, ref api.CopyRef) (api.Result, error) {
	selected, err := workflow.SelectCopies(s.View(), ref)
	if err != nil {
		return api.Result{}, err
	}
	var changes []state.Change
	for _, c := range selected {
		c.IsDiscarded = true
		changes = append(changes, state.Copies.OnNode(c.Volume.Node).Set(copies.Name(&c), c))
	}
	return r.Commit(ctx, "deleting copy "+ref.ID, changes...)
}
