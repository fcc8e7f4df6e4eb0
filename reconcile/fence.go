package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file tells a failover when the tasks on the old data can no longer write.

// ReasonFenced is why a task stops after its data has failed over. Such a task gets no lease, not even for its grace
// period, because its node may still believe that it should run.
const ReasonFenced = "task.fenced"

// IsNodeLost reports whether a node gets no leases: it was removed, is gone, or does not replicate the log.
func IsNodeLost(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e == nil || e.Value.Gone != nil || isCutOff(v, node)
}

// HasStopped reports whether a task has certainly stopped: its node has said so or was removed, or its last lease has
// expired. If it is only a matter of time, at is the log time at which to ask again.
func HasStopped(v *state.View, t state.Task, now Now) (stopped bool, at time.Time) {
	r, _ := v.Reports.Get(t.ID)
	d := decision{v: v, now: now}
	switch {
	case v.Nodes.Ref(t.Node) == nil, r.Value.Phase == state.PhaseGone, isFinishedRun(v, t, r.Value):
		return true, at
	case !d.isExclusive(t.Spec), !IsNodeLost(v, t.Node) && !isTaskUnacknowledged(v, t, r.Value):
		return false, at
	}
	at = d.leaseExpiry(t)
	return at.IsZero(), at
}
