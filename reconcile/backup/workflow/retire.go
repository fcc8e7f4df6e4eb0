package workflow

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file handles the data of a lost node that returns after a recovery. It has writes that exist nowhere else, so
// the node sets it aside as the old data of that recovery.

// IsLostDataInUse reports whether the lost node still has a task on its data, or a failed restore to undo.
func IsLostDataInUse(v *state.View, op *volumes.Operation) bool {
	for _, key := range ServicesOf(v, volumes.Group(op.Lost).On(op.Parts[0].Node)) {
		for id, e := range v.TasksOf(key) {
			r, _ := v.Reports.Get(id)
			if e.Value.Node == op.LostNode() && e.Value.Desired == state.DesiredStop && r.Value.Phase != state.PhaseGone {
				return true
			}
		}
	}
	return volumes.Group(op.Lost).AwaitsUndo(v) || volumes.FindConflict(v, volumes.VolumeRemove, op.ID, op.Lost...) != nil
}

// noteRetired takes the result of the lost node. After an error, its data may be anywhere.
func noteRetired(v *state.View, op *volumes.Operation, warning string) {
	r, _ := op.ReportOf(v, op.LostNode())
	op.Unretired, op.Retired = false, r.Done && (warning != "" || !r.Snapshots[0].ReplacesNothing)
	op.OldData = op.OldData || op.Retired
}
