package volumeops

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file deletes copies. The parts of a checkpoint go together.

const (
	sweepInterval = 10 * time.Second
	// maxCopies limits the records of a node.
	maxCopies = 1000
	// Set-aside data gives way only below the smaller of lastReserve and one part in lastReserveDivisor of its disk. A
	// pull stops at twice that.
	lastReserve        = 128 << 20
	lastReserveDivisor = 200
	// pullRoom is how much space a pull gets at a time.
	pullRoom = 1 << 30
)

func (k *keeper) runSweeper(ctx context.Context, _ control.State) error {
	work := periodic.Work{Name: "checkpoints", Interval: sweepInterval, Log: k.State, WakesOn: state.Copies.OnNode(k.ID).Changed}
	work.Do(ctx, func(v *state.View) {
		if v.Format < state.CopiesFormat {
			return
		}
		k.dropWatches(v)
		if err := k.publish(ctx, k.sweep(v)...); err != nil {
			k.Logger.Debug("failed to report the copies of data; retrying", "err", err)
		}
	})
	return nil
}

// sweep deletes the copies that are discarded, abandoned, expired or superseded, and makes room on disks that are full.
func (k *keeper) sweep(v *state.View) (events []state.Event) {
	all := k.store.List()
	obsolete := checkpoint.SupersededCheckpoints(state.CopiesOf(v, ""))
	for i, listed := range all {
		if !k.lockOf(listed.Stack).TryLock() { // a checkpoint is being taken
			continue
		}
		k.store.saveGaps(listed.Stack)
		e, exists := k.store.Get(listed.ID, listed.Volume)
		isSuperseded := obsolete[e.ID] && e.Skipped != state.SkippedEvicted
		switch {
		case !exists || isInUse(v, e.ID):
		case e.IsPartial:
			events = append(events, k.sweepPartial(&e)...)
		case k.isOver(v, &e) || isSuperseded:
			k.remove(&e.Copy)
		}
		k.lockOf(listed.Stack).Unlock()
		if len(all)-i > maxCopies {
			events = append(events, k.evict(v, &listed.Copy)...)
		}
	}
	isUnneeded := func(c *state.Copy) bool { return checkpoint.IsSpareCheckpoint(v, c) }
	isCheckpoint := func(c *state.Copy) bool { return c.Kind == state.CopyCheckpoint }
	isAtReserve := func(dir string) bool { return errors.Is(checkSpace(dir, 0), syscall.ENOSPC) }
	lacksRoom := func(e checkpointindex.Entry) bool {
		return e.Path != "" && (isAtReserve(filepath.Dir(e.Path)) || isAlmostFull(filepath.Dir(e.Path)))
	}
	if !slices.ContainsFunc(all, lacksRoom) { // each step below reads the whole index again
		return events
	}
	events = append(events, k.makeRoom(v, isUnneeded, isAtReserve)...)
	events = append(events, k.makeRoom(v, isCheckpoint, isAlmostFull)...)
	return append(events, k.makeRoom(v, func(*state.Copy) bool { return true }, isAlmostFull)...)
}

func isAlmostFull(dir string) bool {
	size, free, err := diskSpace(dir)
	return err == nil && size > 0 && free < min(lastReserve, size/lastReserveDivisor)
}

// FreeSpace deletes checkpoints that no deployment needs from the disk of a directory, so that a pull can continue. It
// reports whether there were any.
func (k *keeper) FreeSpace(ctx context.Context, dir string) bool {
	v := k.View()
	size, before, err := diskSpace(dir)
	isUnneeded := func(c *state.Copy) bool { return checkpoint.IsSpareCheckpoint(v, c) }
	events := k.makeRoom(v, isUnneeded, func(home string) bool {
		own, free, homeErr := diskSpace(home)
		isSameDisk := deviceOf(home) == deviceOf(dir) || own == size && free == before // as for btrfs subvolumes
		return err == nil && homeErr == nil && isSameDisk && free < before+pullRoom
	})
	_ = k.publish(ctx, events...) // the sweeper corrects the records
	return len(events) > 0
}

// makeRoom evicts some copies, oldest first, while the disk of each is full.
func (k *keeper) makeRoom(v *state.View, mayEvict func(*state.Copy) bool, isFull func(dir string) bool) (events []state.Event) {
	for _, e := range k.store.List() {
		if e.Path != "" && !e.IsPartial && isFull(filepath.Dir(e.Path)) && mayEvict(&e.Copy) {
			events = append(events, k.evict(v, &e.Copy)...)
		}
	}
	return events
}

// evict deletes a copy early, with the other parts of its checkpoint. A record without data makes other nodes follow.
func (k *keeper) evict(v *state.View, c *state.Copy) (events []state.Event) {
	if isInUse(v, c.ID) || !k.lockOf(c.Stack).TryLock() {
		return nil
	}
	defer k.lockOf(c.Stack).Unlock()
	isElsewhere := slices.ContainsFunc(state.CopiesOf(v, c.Stack), func(o state.Copy) bool {
		return o.ID == c.ID && o.Kind == state.CopyCheckpoint && o.Volume.Node != k.ID && o.IsUsable()
	})
	for _, e := range k.store.List() {
		isPart := e.ID == c.ID && (e.Kind == state.CopyCheckpoint || checkpointindex.Name(&e.Copy) == checkpointindex.Name(c))
		if !isPart || e.IsPartial || !k.remove(&e.Copy) || e.Path == "" {
			continue
		}
		_, _ = filetree.Flush(nearestExisting(e.Path)) // btrfs frees the space only then
		events = append(events, copyEvent(&e.Copy, ReasonCopyEvicted,
			"copy %s of %s was deleted early, to free space on its node", e.ID, e.Volume.Name))
		if isElsewhere {
			e.Path = ""
			e.Bytes = 0
			e.Skipped = state.SkippedEvicted
			_ = k.store.Put(e) // a rollback notices the missing part without it too
		}
	}
	return events
}

// remove reports whether it has deleted a copy.
func (k *keeper) remove(c *state.Copy) bool {
	k.drafts.Delete(checkpointindex.Name(c))
	err := k.store.Remove(c)
	if err != nil {
		k.Logger.Warn("failed to delete a copy; retrying", "path", c.Path, "err", err)
	}
	return err == nil
}

func (k *keeper) isOver(v *state.View, e *checkpointindex.Entry) bool {
	record, _ := state.Copies.OnNode(k.ID).Get(v, checkpointindex.Name(&e.Copy))
	// Both clocks must agree, because either may jump: the node's when it is set, and the log's in another cluster.
	hasExpired := time.Since(e.Taken) > checkpointindex.Lifetime && k.Now().Log.Sub(e.Created).Abs() > checkpointindex.Lifetime
	isNeeded := func() bool { return e.Kind == state.CopyCheckpoint && !checkpoint.IsSpareCheckpoint(v, &e.Copy) }
	return record.Value.IsDiscarded || hasExpired && !isNeeded()
}

// isInUse reports whether an operation is restoring a copy, or has not finished setting it aside.
func isInUse(v *state.View, id string) bool {
	return slices.ContainsFunc(volumes.AllOperations(v), func(e state.Entry[volumes.Operation]) bool {
		op := &e.Value
		isSource := slices.ContainsFunc(op.Parts, func(p volumes.Part) bool { return p.Copy == id })
		return isSource && !op.IsDecided() || op.ID == id && op.Phase == volumes.Cleaning
	})
}
