package decide

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file orders the rollouts of services that depend on each other.

// restartAfterDependencies implements depends_on with restart: true. It restarts the service after
// a dependency's tasks were replaced by a finished update or rollback. Healing and scaling do not
// count.
func (s *serviceRun) restartAfterDependencies(svc *state.Service, target *manifest.Service) {
	was := svc.After
	svc.After = nil
	for _, dep := range target.DependsOn {
		if !dep.Restart {
			continue
		}
		newest := 0
		for _, t := range s.v.TasksOf(state.ServiceKey(s.name, dep.Service)) {
			if t.Value.Why.ID == rollout.ReasonUpdate && t.Value.Desired == state.DesiredRun {
				newest = max(newest, t.Value.Gen)
			}
		}
		seen, known := was[dep.Service]
		if !known {
			seen = newest
		}
		if newest > seen && s.plannedService(dep.Service).Step == state.StepDone && deployment.PolicyDenial(&s.next).ID == "" {
			seen = newest
			transition.RestartForDependency(svc, s.now.Log)
			s.addStep(plan.Step{Action: plan.ActReplace, Cause: plan.CauseRevision, Service: s.service, Revision: svc.Revision,
				Reason: plan.Reasonf(catalog.TaskRestart, "dependency %s was replaced (depends_on with restart: true)",
					dep.Service)})
		}
		if svc.After == nil {
			svc.After = map[string]int{}
		}
		svc.After[dep.Service] = seen
	}
}

// recheckGate sets the gate of a task that has not started. It drops a reported obstacle that the log shows to be
// gone, since reports lag.
func (s *stackRun) recheckGate(t *rollout.Task) {
	why := t.Report.Reason
	isBlocked := t.Report.Phase == state.PhaseWaiting && !converge.OfStack(why) &&
		(why.ID == catalog.DependsOnFailed || why.ID == catalog.TaskSuperseded)
	if !isBlocked && converge.HasBegun(t.Report) {
		return
	}
	if t.Gate = dependency.GateOf(s.v, &t.Task); isBlocked && t.Gate.ID != why.ID {
		t.Report.Reason = state.Reason{}
	}
}

// holdReason returns why running tasks of a service must not be replaced now.
func (s *stackRun) holdReason(svc *state.Service, target *manifest.Service) state.Reason {
	stack := dependency.Stack{
		View: s.v, Stack: &s.next, Decided: s.services,
		Wanted: s.release.Services, Blocked: s.dataBlockers, AwaitsSnapshot: s.awaitsSnapshot,
	}
	return cmp.Or(s.expiredCredentials(svc, target), stack.HoldReason(svc, target))
}
