// Package workflow decides the steps of volume backups, restores and moves. It does no I/O.
//
// A [volumes.Operation] is a replicated record that passes through phases. The leader calls [Step] in its decision loop;
// nodes do the work that [volumes.Operation.Workers] assigns and answer with a [volumes.OperationReport]. A change of
// phase is atomic with the holds that stop services, so no failure leaves a hold behind.
//
// The volume record says which copy of the data is authoritative. A move changes it in one log entry,
// after the copy is verified and before any task starts.
package workflow

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// nextPhase returns the phase that follows the successful end of the current one.
func nextPhase(op *volumes.Operation) volumes.OperationPhase {
	stops := slices.ContainsFunc(op.Parts, op.Stops)
	needsSizes := slices.ContainsFunc(op.Parts, volumes.Part.NeedsSizes)
	isSeparate := op.IsSeparateBackup()
	type step struct {
		phase  volumes.OperationPhase
		needed bool
	}
	steps := []step{
		{volumes.Queued, true},
		{volumes.Measuring, op.Kind == volumes.Backup && op.Trigger != volumes.Prune && needsSizes},
		{volumes.Preparing, op.Kind != volumes.Backup || isSeparate || (stops && !op.Cold)},
		{volumes.Stopping, stops},
		{volumes.Snapshotting, op.Kind == volumes.Backup && (stops || !isSeparate)},
		{volumes.Uploading, slices.ContainsFunc(op.Parts, func(p volumes.Part) bool { return p.Snapshot.IsPending })},
		{volumes.Syncing, op.Kind == volumes.Move},
		{volumes.Swapping, op.Kind == volumes.Restore},
		{volumes.RollingBack, op.Rollback != nil},
		{volumes.Loading, op.LoadsDump()},
		{volumes.Aborting, false},
		{volumes.Reverting, op.Error != ""},
		{volumes.Cleaning, true},
		{volumes.Starting, !op.HeldAt.IsZero() && op.Error == "" && op.Trigger != volumes.Update},
	}
	reached := false
	for _, s := range steps {
		if reached && s.needed {
			return s.phase
		}
		reached = reached || s.phase == op.Phase
	}
	return volumes.Done
}
