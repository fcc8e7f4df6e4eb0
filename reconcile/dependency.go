package reconcile

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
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
			svc.Restart++
			svc.Started, svc.Failed = s.now.Log, nil
			if svc.Step != state.StepRollback {
				svc.Step = state.StepUpdating
			}
			if svc.Bad == "" {
				svc.Reason = state.Reason{}
			}
			s.addStep(Step{Action: ActReplace, Cause: CauseRevision, Service: s.service, Revision: svc.Revision,
				Reason: plan.Reasonf(rollout.ReasonRestart, "dependency %s was replaced (depends_on with restart: true)",
					dep.Service)})
		}
		if svc.After == nil {
			svc.After = map[string]int{}
		}
		svc.After[dep.Service] = seen
	}
}

// holdReason returns why running tasks must not be replaced now: a policy denial, a manual pause,
// a dependency that is updating or stalled, or a newer revision that awaits its turn.
func (s *stackRun) holdReason(svc *state.Service, target *manifest.Service) state.Reason {
	if svc.Halted != nil {
		return *svc.Halted
	}
	if s.awaitsSnapshot {
		return snapshotAwaited
	}
	stalled := deployment.PolicyDenial(&s.next)
	for _, dep := range target.DependsOn {
		if s.dataBlockers[dep.Service].ID != "" && svc.Step != state.StepRollback && svc.Target != svc.Stable {
			return plan.Reasonf(ReasonDependency, "waiting for %s to be updated", dep.Service)
		}
		up := s.plannedService(dep.Service)
		updating := up.Step == state.StepUpdating && !s.isScaledToZero(up)
		monitored := up.Step == state.StepMonitoring && !s.needsOnlyStart(dep, up)
		isSettled := s.isParked(up) || up.Step == state.StepDone && dep.Condition != manifest.Completed
		switch {
		case isSettled && s.isOnlyRestarting(svc, target.Name):
			if !s.isMet(dep) { // the new task could not start
				return plan.Reasonf(ReasonDependency, "waiting for %s to be ready", dep.Service)
			}
		case up.Step == state.StepRollback, // the dependent may have to roll back too
			svc.Step != state.StepRollback && (updating || monitored): // a rollback does not wait for an update
			return plan.Reasonf(ReasonDependency, "waiting for %s to be updated", dep.Service)
		case up.Step == state.StepPaused:
			stalled = plan.PassOn(converge.ReasonDependedOn, "dependency "+dep.Service+" stalled: ", up.Reason)
		case dep.Condition == manifest.Completed:
			switch why := s.awaitCompletion(dep.Service, *up); {
			case why.ID != ReasonDependency:
				stalled = cmp.Or(why, stalled)
			case svc.Step != state.StepRollback: // a rollback does not wait for a job
				return why
			}
		}
	}
	want := s.release.Services[target.Name]
	if want != "" && want != svc.Target && svc.Target != svc.Stable && stalled.ID == "" {
		return plan.Reasonf(ReasonDependency, "%s is superseded; waiting to deploy %s", svc.Revision, s.next.Applied.Revision)
	}
	return stalled
}

// isParked reports whether a rollout may not finish for a long time: it is stalled, paused, in a canary step, or
// has not begun.
func (s *stackRun) isParked(svc *state.Service) bool {
	if svc.Step == state.StepDone {
		return false
	}
	spec, ok := s.spec(svc.Target)
	return ok && !spec.Job() && (svc.Step == state.StepPaused || svc.Halted != nil || rollout.Canary(*svc, spec) ||
		rollout.Waits(svc) && svc.Target != svc.Stable)
}

// isOnlyRestarting reports whether a service has tasks to replace with the spec that they already run.
func (s *stackRun) isOnlyRestarting(svc *state.Service, name string) bool {
	isRollingBack := svc.Step == state.StepRollback || svc.Step == state.StepPaused && svc.Bad != ""
	if svc.Target != svc.Stable || isRollingBack {
		return false
	}
	for _, t := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
		if t.Value.Desired == state.DesiredRun && t.Value.Restart < svc.Restart && t.Value.Spec == svc.Target {
			return true
		}
	}
	return false
}

// isMet reports whether a node would start a task that has this dependency.
func (s *stackRun) isMet(dep manifest.Dependency) bool {
	spec := manifest.Service{DependsOn: []manifest.Dependency{dep}}
	return converge.GateInStack(s.v, state.Task{Stack: s.name}, &spec, s.storedReport).ID == ""
}

func (s *stackRun) storedReport(t state.Task) state.Report {
	r, _ := s.v.Reports.Get(t.ID)
	return r.Value
}

// gateOf returns what in its own stack keeps a task from starting, according to the log. Other stacks do not count,
// because a change in them does not trigger a decision.
func (s *stackRun) gateOf(t *rollout.Task) state.Reason {
	spec, ok := s.spec(t.Spec)
	if !ok {
		return state.Reason{}
	}
	return converge.GateInStack(s.v, t.Task, spec, s.storedReport)
}

// recheckGate sets the gate of a task that has not started. It drops a reported obstacle that the log shows to be
// gone, since reports lag.
func (s *stackRun) recheckGate(t *rollout.Task) {
	why := t.Report.Reason
	isBlocked := t.Report.Phase == state.PhaseWaiting && !converge.OfStack(why) &&
		(why.ID == converge.ReasonDependedOn || why.ID == converge.ReasonSuperseded)
	if !isBlocked && converge.HasBegun(t.Report) {
		return
	}
	if t.Gate = s.gateOf(t); isBlocked && t.Gate.ID != why.ID {
		t.Report.Reason = state.Reason{}
	}
}

// RestartDelay returns what a requested restart has to wait for, or an empty reason. svc is the service with the
// request applied.
func RestartDelay(v *state.View, stack state.Stack, svc state.Service) state.Reason {
	s := stackRun{decision: &decision{v: v}, name: stack.Name, next: stack, services: map[string]*state.Service{}}
	target, ok := s.spec(svc.Target)
	if !ok {
		return state.Reason{}
	}
	if svc.Hold != "" {
		return plan.Reasonf(ReasonDependency, "it is stopped, or held by a volume operation")
	}
	for key, e := range v.Services.Below(stack.Name + "/") {
		s.services[key[len(stack.Name)+1:]] = &e.Value
	}
	return s.holdReason(&svc, target)
}

// isScaledToZero reports whether autoscaling has removed all tasks. Dependents do not wait for such
// a service.
func (s *stackRun) isScaledToZero(svc *state.Service) bool {
	spec, ok := s.spec(svc.Target)
	return ok && (spec.Autoscale != nil || svc.IsAsleep()) && svc.Replicas(spec) == 0
}

// needsOnlyStart reports whether a dependency is a job that only has to start, not to complete.
func (s *stackRun) needsOnlyStart(dep manifest.Dependency, job *state.Service) bool {
	spec, ok := s.spec(job.Target)
	return ok && spec.Job() && dep.Condition != manifest.Completed
}

// awaitCompletion returns a reason while a job that must complete is still running or has failed.
func (s *stackRun) awaitCompletion(job string, svc state.Service) state.Reason {
	if spec, ok := s.spec(svc.Target); !ok || !spec.Job() {
		return state.Reason{}
	}
	switch goesOn, failed := s.jobProgress(job, svc); {
	case goesOn:
		return plan.Reasonf(ReasonDependency, "waiting for %s to complete", job)
	case failed != nil:
		return plan.PassOn(converge.ReasonDependedOn, "dependency "+job+" failed: ", *failed)
	}
	return state.Reason{}
}
