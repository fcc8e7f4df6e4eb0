package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file tells a failover when the tasks on the old data can no longer write.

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
