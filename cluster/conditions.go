package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Conditions returns the problems that affect this node's view of all stacks. See
// [api.ConditionReporter].
func (n *Node) Conditions() []state.Reason {
	if why := n.member.Eviction(); why != "" {
		return []state.Reason{{ID: catalog.NodeEvicted, Message: why}}
	}
	if why, paused := recovery.Pending(n.View()); paused {
		return []state.Reason{why}
	}
	if why, isPending := n.pendingUpgrade(n.View()); isPending {
		return []state.Reason{why}
	}
	return nil
}

// stoppedAgents reports the nodes whose tasks nobody observes, until [nodes.LeftGrace] ends and they are gone.
func stoppedAgents(v *state.View, seen []nodes.Sighting) (out []api.Notice) {
	for _, s := range seen {
		e, known := v.Nodes.Get(s.Node)
		isCurrent := known && e.Value.Gone == nil && s.Incarnation >= e.Value.Incarnation
		if !isCurrent || s.Presence != nodes.PresenceLeft || e.Value.Availability == state.Drained {
			continue
		}
		out = append(out, api.Notice{Node: e.Value.Name, Action: "start gitopsd there", Reason: state.Reason{
			ID:      catalog.NodeAgentStopped,
			Message: "the agent of node " + e.Value.Name + " has stopped, so its tasks are neither checked nor restarted",
		}})
	}
	return out
}

// overcommittedNodes reports the nodes whose tasks reserve more than they have.
func overcommittedNodes(v *state.View) (out []api.Notice) {
	reasons := decide.Overcommitted(v)
	for _, node := range state.Keys(reasons) {
		notice := api.Notice{Node: node, Reason: reasons[node].Reason, Action: "lower the reservations in Git"}
		if reasons[node].IsOnlyCPU {
			notice.Severity = api.SeverityInfo
		}
		out = append(out, notice)
	}
	return out
}

// noQuorumError explains a missing leader, naming the voters that this node cannot reach.
func (n *Node) noQuorumError() error {
	_, voters := n.Voters()
	var down []string
	for _, id := range n.Silent() {
		if slices.Contains(voters, id) {
			e, _ := n.View().Nodes.Get(id)
			down = append(down, cmp.Or(e.Value.Name, id))
		}
	}
	if len(down) == 0 || len(voters)-len(down) > len(voters)/2 {
		return api.NoQuorumf("no quorum: the cluster has no leader; try again in a moment, " +
			"or check the servers with `gitopsctl node ls`")
	}
	slices.Sort(down)
	return api.NoQuorumf(
		"no quorum: %s unreachable; bring a majority of the servers back, or see `gitopsd recover --help`",
		strings.Join(down, ", "))
}

// Unheard returns the IDs of the nodes whose heartbeats are missing, also before they count as gone.
func (n *Node) Unheard() (ids []string) {
	if pool := n.member.Gossip(); pool != nil {
		for _, other := range pool.Members() {
			if other.State != gossip.Here {
				ids = append(ids, other.ID)
			}
		}
	}
	return ids
}
