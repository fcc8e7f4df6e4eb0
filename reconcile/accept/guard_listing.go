package accept

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkUnlisted holds each stack that stays in Git without its node, also under another name.
func (a *acceptance) checkUnlisted() []hold {
	const format = "gitops.yaml no longer lists the stack for node %s, so it could run on any node, " +
		"and its ports would open on all of them"
	return a.holdEach(catalog.StackUnlisted, format, func(next *manifest.Stack, found *findings) {
		if next.Node != "" {
			return
		}
		if node := lookup.Applied(a.v, next.Name).Stack.Node; node != "" {
			found.add(node, "")
			return
		}
		for _, user := range data.UsersOf(next) {
			for _, old := range a.revision.Predecessors(user) {
				if old.Spec.Node != "" {
					found.add(old.Spec.Node, old.Stack)
				}
			}
		}
	})
}

// checkListedNode returns a reason if a constraint excludes the node for which a stack is listed.
func (a *acceptance) checkListedNode(next *manifest.Stack) *state.Reason {
	if next.Node == "" || !a.v.HasReachableNode(next.Node) || a.wasAccepted(next) {
		return nil
	}
	node := nodes.NewCache(a.v).Get(a.v.NodeNamed(next.Node))
	for i := range next.Services {
		service := &next.Services[i]
		constraints, _ := manifest.ParseConstraints(service.Placement.Constraints) // validated on rendering
		if unmet := manifest.Unmet(constraints, &node.Facts); unmet != nil {
			why := plan.Reasonf(catalog.StackNodeConflict, "%s requires %s, which excludes the stack's node %s",
				service.Name, unmet, next.Node)
			if pos := next.Origin(service.Name + ".placement"); pos.Line > 0 {
				why = plan.Reasonf(why.ID, "%s:%d: %s", pos.File, pos.Line, why.Message)
			}
			return new(why.Advise("remove the constraint, or list the stack for another node"))
		}
	}
	return nil
}
