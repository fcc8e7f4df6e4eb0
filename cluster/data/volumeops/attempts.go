package volumeops

import (
	"context"
	"errors"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file handles the checkpoints that an agent has not finished. A checkpoint is optional, and may be what kills the
// agent, so it is not tried without end.

// maxDeaths is how many agents may die in a checkpoint before it is skipped.
const maxDeaths = 2

var (
	errDiedTwice = errors.New("the agent died twice while copying")
	errOvertaken = errors.New("the new version started before the copy was complete")
)

func (d *draft) partialEntry(attempts int) checkpointindex.Entry {
	return checkpointindex.Entry{Copy: d.Copy, IsPartial: true, Request: d.Request, Attempts: attempts}
}

// beginAttempt counts the agent's death in advance, or gives the drafts up if there have been too many. An agent that
// leaves them unfinished takes the count back with end.
func (k *keeper) beginAttempt(ctx context.Context, drafts []*draft) (end func()) {
	isDeadly := slices.ContainsFunc(drafts, func(d *draft) bool { return d.deaths >= maxDeaths })
	var counted []*draft
	for _, d := range drafts {
		switch {
		case isDeadly:
			d.fail(errDiedTwice)
		case d.Skipped == "":
			d.fail(k.store.Put(d.partialEntry(d.deaths + 1)))
			counted = append(counted, d)
		}
	}
	return func() {
		for _, d := range counted {
			if err := k.store.Put(d.partialEntry(d.deaths)); err != nil {
				k.Logger.Warn("failed to record the progress of a checkpoint", "task", d.Task, "err", err)
			}
			if errors.Is(ctx.Err(), context.Canceled) { // that says nothing about the data
				k.drafts.Delete(checkpointindex.Name(&d.Copy))
			}
		}
	}
}

// sweepPartial cleans up after a copy that is not being written. Its entry stays while its task waits to start, because
// that has the count. If the task has started without it, as on another node, it becomes a gap.
func (k *keeper) sweepPartial(e *checkpointindex.Entry) []state.Event {
	v, name := k.View(), checkpointindex.Name(&e.Copy)
	_, hasDraft := k.drafts.Load(name)
	report, _ := v.Reports.Get(e.Task)
	task, hasTask := v.Tasks.Get(e.Task)
	hasNoRenewalLeft := len(task.Value.Renewals) > 0 && len(task.Value.Renewing) == 0
	isWithdrawn := !hasTask || hasNoRenewalLeft
	switch {
	case isWithdrawn && v.Index >= e.Request.Index: // otherwise the replica is replaying its log
		k.remove(&e.Copy)
	case report.Value.StartedUnix > 0 && !task.Value.IsRenewalPending(&report.Value):
		k.drafts.Delete(name)
		d := new(draft)
		d.Copy = e.Copy
		d.Taken = k.Now().Wall.UTC()
		d.fail(errOvertaken)
		_ = k.store.Put(checkpointindex.Entry{Copy: d.Copy}) // the next sweep saves it
		return []state.Event{d.skipEvent()}
	case !hasDraft:
		_ = checkpointindex.RemoveData(&e.Copy) // the next attempt reports an error
	}
	return nil
}
