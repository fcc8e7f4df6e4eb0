package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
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
	case v.Nodes.Ref(t.Node) == nil, r.Value.Phase == state.PhaseGone, deployment.IsFinishedRun(v, t, r.Value):
		return true, at
	case !d.isExclusive(t.Spec), !IsNodeLost(v, t.Node) && !isTaskUnacknowledged(v, t, r.Value):
		return false, at
	}
	at = d.leaseExpiry(t)
	return at.IsZero(), at
}

// ReasonFewServers warns about a standby in a cluster that does not survive the loss of each node.
const ReasonFewServers = "standby.few-servers"

// HasFewServers reports whether the cluster has fewer than three servers, and so a single voter.
func HasFewServers(v *state.View) bool {
	servers := 0
	for _, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			servers++
		}
	}
	return servers < 3
}

// CheckStandbyServers returns what the standby of a service cannot do in this cluster, or the zero Reason.
func CheckStandbyServers(v *state.View, service string) state.Reason {
	if !HasFewServers(v) {
		return state.Reason{}
	}
	return plan.Reasonf(ReasonFewServers, "%s has a standby, but with fewer than 3 servers the leader is the only voter: "+
		"if it is lost, %[1]s is killed on any node, and neither restarts nor fails over until it returns or you run "+
		"`gitopsd recover` on another server", service).Advise("join servers until there are 3")
}
