package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons in [Status.Conditions].
const (
	ReasonNoLeader     = "cluster.no-leader"
	ReasonStackMissing = "stack.missing"
)

// StaleAfter is how long a node may go without contact with the leader before its state counts as
// stale, even if it still knows a leader's name. An election takes less time.
const StaleAfter = 10 * time.Second

// evictedCondition is the ID with which a [ConditionReporter] says that its node was removed.
const evictedCondition = "node.evicted"

// quorum is what one node knows about the availability of the Raft cluster.
type quorum struct {
	lost        bool
	leader      string
	age         time.Duration // since the last contact with a leader
	voters      int
	unreachable []string // names of voters
}

func quorumOf(v *state.View, backend Backend) quorum {
	fresh, ok := backend.(Fresh)
	if !ok {
		return quorum{}
	}
	leader, voters := fresh.Voters()
	q := quorum{leader: leader, age: fresh.Age(), voters: len(voters)}
	// A single node has no leader while it starts, but its state cannot be out of date.
	q.lost = (leader == "" && v.Nodes.Len() > 1) || q.age > StaleAfter
	silent := fresh.Silent()
	for _, id := range voters {
		node, _ := v.Nodes.Get(id)
		// Without a leader nothing updates the log, so only this node's gossip is current.
		if slices.Contains(silent, id) || (!q.lost && node.Value.Gone != nil) {
			q.unreachable = append(q.unreachable, cmp.Or(node.Value.Name, id))
		}
	}
	slices.Sort(q.unreachable)
	return q
}

// condition describes a lost quorum. Only callers with cluster-wide access learn about servers.
func (q quorum) condition(c Caller) state.Reason {
	reachable, fix := "", ""
	if n := len(q.unreachable); n > 0 && len(c.Stacks) == 0 {
		reachable = fmt.Sprintf(" (%d of %d servers reachable)", q.voters-n, q.voters)
		fix = " Unreachable: " + strings.Join(q.unreachable, ", ") + "."
	}
	return state.Reason{
		ID:      ReasonNoLeader,
		Message: fmt.Sprintf("no leader for %s%s. This data is stale.%s", q.age.Round(time.Second), reachable, fix),
	}
}

// clusterConditions lists the outages that do not belong to one stack, most serious first.
func clusterConditions(v *state.View, backend Backend, q quorum, c Caller) []state.Reason {
	var conditions []state.Reason
	if reporter, ok := backend.(ConditionReporter); ok {
		conditions = slices.Clone(reporter.Conditions())
	}
	for _, fault := range reconcile.OverlayFaults(v) {
		conditions = append(conditions, fault.Reason)
	}
	if len(c.Stacks) > 0 { // the messages name nodes and sources, which the caller may not list
		for i := range conditions {
			conditions[i].Message = "a cluster-wide problem may affect your stacks: contact an administrator"
		}
		conditions = slices.Compact(conditions)
	}
	evicted := slices.ContainsFunc(conditions, func(r state.Reason) bool { return r.ID == evictedCondition })
	if q.lost && !evicted {
		conditions = slices.Insert(conditions, 0, q.condition(c))
	}
	return conditions
}

// missingIn names the services of a stack that should have tasks but have none, or the stack
// itself if it was never deployed. A Degraded stack can have Missing services too.
func missingIn(stack reconcile.StackStatus) []string {
	var missing []string
	for _, svc := range stack.Services {
		if svc.Health == reconcile.Missing && svc.Reason.ID != reconcile.ReasonPruned && !stack.Removing {
			missing = append(missing, state.ServiceKey(stack.Name, svc.Name))
		}
	}
	if len(missing) == 0 && stack.Health == reconcile.Missing {
		return []string{stack.Name}
	}
	return missing
}

// maxNamedMissing limits the names in the message of ReasonStackMissing.
const maxNamedMissing = 10

// addConditions fills in the outages and notices of a status.
func (r Reader) addConditions(v *state.View, st *Status) {
	q := quorumOf(v, r.backend)
	st.NoQuorum, st.Conditions = q.lost, clusterConditions(v, r.backend, q, r.caller)
	for _, stack := range st.Stacks {
		st.Missing = append(st.Missing, missingIn(stack)...)
	}
	if n := len(st.Missing); n > 0 {
		list := strings.Join(st.Missing[:min(n, maxNamedMissing)], ", ")
		if n > maxNamedMissing {
			list += fmt.Sprintf(" and %d more", n-maxNamedMissing)
		}
		st.Conditions = append(st.Conditions,
			state.Reason{ID: ReasonStackMissing, Message: "no task is running for " + list})
	}
	st.Notices = append(st.Notices, r.featureNotices(v, st.Stacks)...)
	isHidden := func(stack string) bool { return !r.caller.sees(stack) }
	for _, notice := range reconcile.NetworkNotices(v) {
		isAffected := func(s reconcile.StackStatus) bool { return slices.Contains(notice.Stacks, s.Name) }
		if slices.ContainsFunc(st.Stacks, isAffected) && !slices.ContainsFunc(notice.Stacks, isHidden) {
			st.Notices = append(st.Notices, notice.Reason)
		}
	}
}

// Notice is a problem of a feature that `gitopsctl status` shows.
type Notice struct {
	Stack string // empty for a cluster-wide notice, which stack-scoped callers do not see
	state.Reason
}

// NoticeReporter is a [Backend] with notices.
type NoticeReporter interface {
	Notices(*state.View) []Notice
}

// featureNotices returns the backend's notices about the cluster and the given stacks.
func (r Reader) featureNotices(v *state.View, stacks []reconcile.StackStatus) (visible []state.Reason) {
	reporter, ok := r.backend.(NoticeReporter)
	if !ok {
		return nil
	}
	for _, n := range reporter.Notices(v) {
		isListed := slices.ContainsFunc(stacks, func(s reconcile.StackStatus) bool { return s.Name == n.Stack })
		if isListed || (n.Stack == "" && len(r.caller.Stacks) == 0) {
			visible = append(visible, n.Reason)
		}
	}
	return visible
}
