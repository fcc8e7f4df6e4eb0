package deployment

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// AwaitedNode returns a reason if a stack is listed for a node that has not joined, or is off. Its release is not
// applied meanwhile, so a misspelled name stops nothing.
func AwaitedNode(v *state.View, next *manifest.Stack) *state.Reason {
	switch {
	case next.Node == "" || v.HasReachableNode(next.Node):
		return nil
	case v.NodeNamed(next.Node) == "":
		return new(plan.Reasonf(catalog.StackNodeAbsent, "waits for node %s, which has not joined", next.Node).
			Advise("join it, or correct its name under nodes: in gitops.yaml"))
	}
	return new(plan.Reasonf(catalog.StackNodeAbsent, "waits for node %s, which is unreachable", next.Node).
		Advise("check the machine, its agent and its network"))
}
