// Package verdict derives the state of each stack, its cause and its next step. Commands, notifications, pull requests,
// metrics and the web UI only format the result. It is pure.
//
// Three tables have the rules, and in each the first that applies decides: endRules for how far a stack is,
// reasonRules for what is wrong with it, and stepRules for what to do about a failed update. Package api exports the
// types under their released names.
package verdict

import "github.com/gitopsd/gitopsd/reconcile/state"

// The reasons that the rules know, apart from those of package reconcile.
const (
	ReasonNoLeader      = "cluster.no-leader"
	ReasonNodeStuck     = "node.stuck"
	ReasonDiskFull      = "node.disk-full"
	ReasonNodeNotJoined = "node.not-joined"
	ReasonStackMissing  = "stack.missing"
	ReasonStopped       = state.ReasonStopped
	ReasonRoutePending  = "route.pending"
	ReasonSiteUnproven  = "site.unproven"
	RuleVariableUnset   = "variable-unset"

	reasonNoTasks     = state.ReasonNoTasks     // the notice of a route whose service has no ready task
	reasonDataMissing = state.ReasonDataMissing // of a waiting task, and of the notice that lists the remedies
)
