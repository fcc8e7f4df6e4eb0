package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// StaleAfter is how long a node may go without contact with the leader before its state counts as
// stale, even if it still knows a leader's name. An election takes less time.
const StaleAfter = 10 * time.Second

// quorum is what one node knows about the availability of the Raft cluster.
type quorum struct {
	lost        bool
	leader      string
	age         time.Duration // since the last contact with a leader
	voters      int
	unreachable []string // names of voters
	silent      []string // see [Fresh.Silent]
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
	q.silent = fresh.Silent()
	for _, id := range voters {
		node, _ := v.Nodes.Get(id)
		// Without a leader nothing updates the log, so only this node's gossip is current.
		if slices.Contains(q.silent, id) || (!q.lost && node.Value.Gone != nil) {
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
	for _, fault := range status.OverlayFaults(v) {
		conditions = append(conditions, fault.Reason)
	}
	if len(c.Stacks) > 0 {
		for i := range conditions {
			conditions[i] = verdict.HiddenProblem(conditions[i].ID)
		}
		conditions = slices.Compact(conditions)
	}
	evicted := slices.ContainsFunc(conditions, func(r state.Reason) bool { return r.ID == catalog.NodeEvicted })
	if q.lost && !evicted {
		conditions = slices.Insert(conditions, 0, q.condition(c))
	}
	return conditions
}

// missingIn names the services of a stack that should have tasks but have none, or the stack
// itself if it was never deployed. A Degraded stack can have Missing services too.
func missingIn(stack status.StackStatus) []string {
	var missing []string
	for _, svc := range stack.Services {
		if svc.Health == status.Missing && svc.Reason.ID != catalog.ReasonPrune && !stack.Removing {
			missing = append(missing, state.ServiceKey(stack.Name, svc.Name))
		}
	}
	if len(missing) == 0 && stack.Health == status.Missing {
		return []string{stack.Name}
	}
	return missing
}

// maxNamedMissing limits the names in the message of ReasonStackMissing.
const maxNamedMissing = 10

// addConcerns fills in the concerns of a status, and the outages and notices that repeat some of them.
func (r Reader) addConcerns(v *state.View, st *Status, isOneStack bool) {
	q := quorumOf(v, r.backend)
	if self, ok := r.backend.(LocalNode); ok && q.leader == "" {
		status.ExpireLeases(v, st.Stacks, self.NodeID(), q.age)
	}
	for i := range st.Stacks {
		st.Stacks[i].DiscountNodes(q.silent)
	}
	st.NoQuorum, st.Conditions = q.lost, clusterConditions(v, r.backend, q, r.caller)
	others := slices.DeleteFunc(sourcesOf(v), func(s SourceStatus) bool { return r.caller.ownsSource(s.Name) })
	notices := r.caller.selectActions(noticesOf(v, r.backend))
	if forecaster, ok := r.backend.(Forecaster); ok && isOneStack && len(st.Stacks) == 1 {
		for _, why := range forecaster.CrowdedServices(v, st.Stacks[0].Name) {
			notices = append(notices, Notice{Stack: st.Stacks[0].Name, Service: why.Cause.Service, Reason: why, Severity: SeverityInfo})
		}
	}
	st.Concerns = r.caller.audience(isOneStack).Select(Concerns(Evidence{
		Now: r.now(), Stacks: st.Stacks, Sources: append(r.caller.visibleSources(v), others...), Nodes: nodesOf(v), Conditions: st.Conditions,
		Notices: notices, Network: status.NetworkNotices(v),
	}), st.Stacks)
	dateOutages(v, st.Concerns)
	st.Verdicts = verdict.Verdicts(v, st.Stacks, st.Concerns)
	verdict.AddDisplays(v, st.Stacks, st.Concerns)
	if !isOneStack {
		verdict.LowerPreviews(st.Concerns)
	}
	for _, c := range st.Concerns {
		switch {
		case verdict.IsNotice(c):
			st.Notices = append(st.Notices, c.AsReason())
		case c.Kind == ConcernNode && c.Severity.AtLeast(SeverityError):
			st.Conditions = append(st.Conditions, c.AsReason())
		}
	}
	for _, stack := range st.Stacks {
		// A stack that waits for its adoption is stopped, even if it does not render yet.
		if hold, isHeld := state.Holds.Get(v, state.HoldName(stack.Name, "user")); !isHeld || len(hold.Value.Targets) > 0 {
			st.Missing = append(st.Missing, missingIn(stack)...)
		}
	}
	if n := len(st.Missing); n > 0 {
		list := strings.Join(st.Missing[:min(n, maxNamedMissing)], ", ")
		if n > maxNamedMissing {
			list += fmt.Sprintf(" and %d more", n-maxNamedMissing)
		}
		st.Conditions = append(st.Conditions,
			state.Reason{ID: ReasonStackMissing, Message: "no task is running for " + list})
	}
}

// NoticeReporter is a [Backend] with notices.
type NoticeReporter interface {
	Notices(*state.View) []Notice
}

func noticesOf(v *state.View, backend Backend) []Notice {
	if reporter, ok := backend.(NoticeReporter); ok {
		return reporter.Notices(v)
	}
	return nil
}

// selectActions returns a copy of the notices with the next steps that the caller may read.
func (c Caller) selectActions(notices []Notice) []Notice {
	notices = slices.Clone(notices)
	for i, n := range notices {
		if n.AdminAction != "" && c.Role == RoleAdmin {
			notices[i].Action = n.AdminAction
		}
	}
	return notices
}
