package nodes

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// UpgradeGrace is how long an unreachable node keeps the log below [state.OldestPeerFormat].
const UpgradeGrace = time.Minute

// Outdated returns the nodes besides self whose agents are too old to run beside this build.
func Outdated(v *state.View, self string) (outdated []state.Node) {
	for id, e := range v.Nodes.All() {
		if id != self && e.Value.Format < state.OldestPeerFormat {
			outdated = append(outdated, e.Value)
		}
	}
	return outdated
}

// IsAway reports whether a node is unreachable, or has never registered.
func IsAway(n state.Node) bool { return n.Gone != nil || n.Joining() }

// LeaveBehindAt returns the log time from which the outdated nodes no longer hold the log back, or zero while one of
// them is reachable. An absence counts only from since, because the node may have returned unnoticed before.
func LeaveBehindAt(v *state.View, self string, since time.Time) time.Time {
	for _, node := range Outdated(v, self) {
		switch {
		case !IsAway(node):
			return time.Time{}
		case node.Gone != nil:
			since = plan.Later(since, node.Gone.Since)
		}
	}
	return since.Add(UpgradeGrace)
}
