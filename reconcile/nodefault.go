package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// NodeFaults holds the failed self-checks of a node, named by reason ID. Use it with OnNode.
const NodeFaults state.Records[state.Reason] = "fault"

func init() { state.Declare(NodeFaults) }

// ReasonRuntime is given for a node whose container runtime does not answer, and for its tasks.
const ReasonRuntime = "node.runtime"

// StuckRuntime is the value of [state.Node.Stuck] for such a node.
const StuckRuntime = sentence.RuntimeDown

// isRuntimeDown reports whether a node cannot observe its containers, so that its reports are stale. A single node is
// never marked stuck, and a node of an older version writes no fault.
func isRuntimeDown(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && (e.Value.StuckBy() == state.CauseRuntime ||
		v.Records.Ref(NodeFaults.OnNode(id).Key(ReasonRuntime)) != nil)
}

// ReasonFirewall is given for a node that cannot install its firewall rules or routes.
const ReasonFirewall = "node.firewall"

// canConfigureOverlay reports whether all the nodes can apply changes to their network.
func canConfigureOverlay(v *state.View, nodes ...string) bool {
	for _, id := range nodes {
		if isRuntimeDown(v, id) || v.Records.Ref(NodeFaults.OnNode(id).Key(ReasonFirewall)) != nil {
			return false
		}
	}
	return true
}
