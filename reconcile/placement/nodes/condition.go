package nodes

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// IsAbsent reports whether a node is gone, has not finished joining, or was removed.
func IsAbsent(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e == nil || e.Value.Gone != nil || e.Value.Joining()
}

// IsLost reports whether a node gets no leases: it was removed, is gone, or does not replicate the log.
func IsLost(v *state.View, node string) bool {
	e := v.Nodes.Ref(node)
	return e == nil || e.Value.Gone != nil || IsCutOff(v, node)
}

// IsUnheard reports whether a node sends no heartbeats, and still has time to return.
func IsUnheard(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && e.Value.Unheard && v.Nodes.Len() > 1
}

// IsStuck reports whether a node cannot carry out its assignments.
func IsStuck(v *state.View, id string) bool {
	e := v.Nodes.Ref(id) // called for every task, so avoid a copy
	return e != nil && e.Value.Stuck != ""
}

// IsCutOff reports whether a live node does not replicate the log. Its reports are stale and it
// gets no leases.
func IsCutOff(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && e.Value.StuckBy() == state.CauseNotReplicating
}

// IsTaskUnacknowledged reports whether a stuck node has not confirmed a task's assignment or stop.
func IsTaskUnacknowledged(v *state.View, t state.Task, r state.Report) bool {
	stopPending := t.Desired == state.DesiredStop && r.Phase != state.PhaseGone
	return IsStuck(v, t.Node) && (stopPending || r.Phase == "")
}

// DescribeAbsent names a node and its state. It omits the time of a loss, because log time lags
// wall time.
func DescribeAbsent(v *state.View, id string) string {
	e, known := v.Nodes.Get(id)
	if known && e.Value.Gone != nil {
		return v.NodeName(id) + ", which is unreachable"
	}
	if known && e.Value.Stuck != "" {
		return v.NodeName(id) + ", which is stuck"
	}
	if r, ok := v.Removed.Get(id); ok {
		return fmt.Sprintf("%s, removed from the cluster on %s", v.NodeName(id), r.Value.At.UTC().Format(plan.TimeLayout))
	}
	return id + ", no longer in the cluster"
}

// DescribeHeld names the unreachable nodes whose tasks wait for an operator's confirmation.
func DescribeHeld(v *state.View) string {
	var names []string
	for id, e := range v.Nodes.All() {
		if e.Value.Gone != nil && e.Value.Gone.Held {
			names = append(names, v.NodeName(id))
		}
	}
	if len(names) == 1 {
		return names[0] + " is unreachable"
	}
	slices.Sort(names)
	return state.ListSome(names) + " are unreachable"
}

// WithUnknownPhase marks the report of a task on a lost node as unknown, unless the task had ended.
func WithUnknownPhase(r state.Report, why state.Reason) state.Report {
	if r.HasEnded() {
		return r
	}
	r.Phase, r.Health, r.Reason = state.PhaseUnknown, state.HealthUnknown, why
	return r
}

// NodeFaults holds the failed self-checks of a node, named by reason ID. Use it with OnNode.
const NodeFaults state.Records[state.Reason] = "fault"

func init() { state.Declare(NodeFaults) }

// IsRuntimeDown reports whether a node cannot observe its containers, so that its reports are stale. A single node is
// never marked stuck, and a node of an older version writes no fault.
func IsRuntimeDown(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && (e.Value.StuckBy() == state.CauseRuntime ||
		v.Records.Ref(NodeFaults.OnNode(id).Key(catalog.NodeRuntime)) != nil)
}

// CanConfigureOverlay reports whether all the nodes can apply changes to their network.
func CanConfigureOverlay(v *state.View, nodes ...string) bool {
	return !slices.ContainsFunc(nodes, func(id string) bool {
		return IsRuntimeDown(v, id) || v.Records.Has(NodeFaults.OnNode(id).Key(catalog.NodeFirewall))
	})
}

// StuckMessage returns the text to show for a [state.Node.Stuck] value.
func StuckMessage(stuck string) string { return StuckReason(stuck).Message }

// StuckReason returns that text with its next step, as a reason without an ID.
func StuckReason(stuck string) state.Reason {
	if (&state.Node{Stuck: stuck}).StuckBy() == state.CauseNotReplicating {
		const next = "check its clock, firewall and disk, and restart its agent if its IP address has changed"
		return state.Reason{Message: "the node answers gossip but does not replicate the Raft log: " + next, Next: next}
	}
	return state.Reason{Message: stuck}
}
