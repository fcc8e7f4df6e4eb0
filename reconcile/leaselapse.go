package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A node whose agent has crashed or stopped is not declared gone for a while, but its keeper kills its exclusive tasks
// and nobody reports that. The leader therefore records which nodes no longer ask for leases. Only the status reads
// these records; no decision depends on them.

const (
	// leaseLapses has a record for each such node, named by its ID. Format 6.
	leaseLapses state.Records[struct{}] = "lease-lapse"
	// lapseTime is three missed renewals. It leaves time to commit the record before [LeaseTime] ends.
	lapseTime = 7 * time.Second
)

func init() { state.Declare(leaseLapses) }

// LeaseWatch is the leader's memory of when each node began to need leases.
type LeaseWatch struct {
	since map[string]time.Time
}

// Follow updates which nodes need leases. It reports whether any does.
func (w *LeaseWatch) Follow(v *state.View, now time.Time) bool {
	d, since := decision{v: v}, map[string]time.Time{}
	for _, e := range v.Tasks.All() {
		if t := &e.Value; t.Desired == state.DesiredRun && t.Ended.IsZero() && d.isExclusive(t.Spec) {
			if since[t.Node] = w.since[t.Node]; since[t.Node].IsZero() {
				since[t.Node] = now
			}
		}
	}
	w.since = since
	return len(since) > 0
}

// Lapses returns the changes that record which nodes have stopped asking for leases. asked holds the time of the
// last request of each node.
func (w *LeaseWatch) Lapses(v *state.View, asked map[string]time.Time, now time.Time) (item state.Item) {
	if v.Format < state.StandbyFormat {
		return nil
	}
	isRenewing := func(node string) bool { return now.Sub(asked[node]) < lapseTime }
	for node, e := range leaseLapses.All(v) {
		if w.since[node].IsZero() || isRenewing(node) {
			item = append(item, leaseLapses.Delete(node, e.Version))
		}
	}
	for _, node := range state.Keys(w.since) {
		if !isRenewing(node) && now.Sub(w.since[node]) >= lapseTime && v.Records.Ref(leaseLapses.Key(node)) == nil {
			item = append(item, leaseLapses.Put(node, 0, struct{}{}))
		}
	}
	return item
}

// hasLapsedLease reports whether a task needs a lease that its node no longer asks for.
func hasLapsedLease(v *state.View, t state.Task) bool {
	spec := v.Specs.Ref(t.Spec)
	return spec != nil && spec.Value.Service.Exclusive && t.Desired == state.DesiredRun &&
		v.Records.Ref(leaseLapses.Key(t.Node)) != nil
}

// ExpireLeases corrects the statuses of a node that has had no leader for some time, and so cannot report to the log.
// It has killed its own exclusive tasks, and cannot know about the others.
func ExpireLeases(v *state.View, stacks []StackStatus, self string, leaderless time.Duration) {
	if leaderless <= LeaseTime+killTime {
		return
	}
	d := decision{v: v}
	for i := range stacks {
		for j := range stacks[i].Services {
			svc := &stacks[i].Services[j]
			for k := range svc.Tasks {
				t := &svc.Tasks[k]
				if !t.Report.Running() || t.Desired != state.DesiredRun || !d.isExclusive(t.Spec) {
					continue
				}
				if t.Report.Ready() {
					svc.Ready = max(0, svc.Ready-1)
				}
				t.Report = withUnknownPhase(t.Report,
					plan.Reasonf(converge.ReasonLease, "state unknown: %s kills it unless it reaches a leader", t.NodeName))
				if t.Node == self {
					t.Report.Phase, t.Report.Reason = state.PhaseWaiting, plan.Reasonf(converge.ReasonLease,
						"%s has killed it, because its lease ended without a leader; it waits for one", t.NodeName)
				}
				svc.worsen(Degraded)
				svc.Reason = t.Report.Reason
				stacks[i].Health, stacks[i].Ready = worse(stacks[i].Health, Degraded), false
			}
		}
	}
}
