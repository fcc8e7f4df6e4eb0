package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/lease"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ExpireLeases corrects the statuses of a node that has had no leader for some time, and so cannot report to the log.
// It has killed its own exclusive tasks, and cannot know about the others.
func ExpireLeases(v *state.View, stacks []StackStatus, self string, leaderless time.Duration) {
	if leaderless <= LeaseTime+lease.KillTime {
		return
	}
	for i := range stacks {
		for j := range stacks[i].Services {
			svc := &stacks[i].Services[j]
			for k := range svc.Tasks {
				t := &svc.Tasks[k]
				if !t.Report.Running() || t.Desired != state.DesiredRun || !lease.IsExclusive(v, t.Spec) {
					continue
				}
				if t.Report.Ready() {
					svc.Ready = max(0, svc.Ready-1)
				}
				t.Report = nodes.WithUnknownPhase(t.Report,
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
