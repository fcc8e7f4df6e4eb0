package decide

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file orders the changes of a commit on each network, in any stack: new services, then updates, then jobs.
// A service that waits keeps its current spec, and so do those that depend on it.

// isOrdered reports whether the stack's services wait for each other, and for those of other stacks.
func (s *stackRun) isOrdered() bool {
	isUnfinished := s.next.Outcome.Kind == "" || s.next.Outcome.Kind == state.Stalled
	return isUnfinished && !s.next.IsRollback()
}

// findTurns records which services may not begin their updates yet.
func (s *stackRun) findTurns() {
	if !s.isOrdered() {
		return
	}
	for _, name := range s.order {
		want := s.release.Services[name]
		e := s.v.Services.Ref(state.ServiceKey(s.name, name))
		hasBegun := e != nil && !e.Value.Removing && (e.Value.Target == want || e.Value.Bad == want)
		spec := s.ix.spec(want)
		if hasBegun || spec == nil || s.isFailureHook(name) {
			continue
		}
		t := max(s.ownTurn(spec), s.turnAfterRefreshedJobs(spec))
		for _, dependency := range spec.DependsOn {
			if !s.mayIgnore(dependency.Service, name) {
				t = max(t, s.turns[dependency.Service])
			}
		}
		if t != turnNow {
			if s.turns == nil {
				s.turns = map[string]turn{}
			}
			s.turns[name] = t
		}
	}
}

// ownTurn returns the turn of a service apart from its dependencies.
func (s *stackRun) ownTurn(spec *manifest.Service) turn {
	switch {
	case s.tie.IsHeld && s.tie.Culprit != "":
		return turnNever
	case s.tie.IsHeld:
		s.next.Delay = ties.ExplainWait(s.tie.Pending, nil)
		return turnWaits
	case s.awaitsValues(spec.Name):
		return turnWaits
	}
	why := cmp.Or(s.awaitedRun(spec), s.awaitedUpdate(spec))
	if why.ID == "" {
		return turnNow
	}
	s.next.Delay = why
	return turnWaits
}

// turnAfterRefreshedJobs returns the turn of a service whose new digest awaits jobs, also through unchanged services.
func (s *stackRun) turnAfterRefreshedJobs(spec *manifest.Service) turn {
	t := turnNow
	if !spec.IsRefreshed() {
		return t
	}
	for _, name := range images.AwaitedJobs(s.v, s.name, spec.Name) {
		want := s.release.Services[name]
		if s.v.ServiceSpec(want).IsRefreshed() && want != change.StableSpec(s.v, &s.next, name) && !s.mayIgnore(name, spec.Name) {
			t = max(t, s.rolloutResult(name))
		}
	}
	return t
}

// awaitedRun returns why a job does not get a new digest yet, or the zero reason. A refresh interrupts no run.
func (s *stackRun) awaitedRun(spec *manifest.Service) state.Reason {
	if !deployment.IsOneTimeJob(spec) || !spec.IsRefreshed() {
		return state.Reason{}
	}
	key := state.ServiceKey(s.name, spec.Name)
	job := lookup.Service(s.v, key)
	isRunning, _ := dependency.JobProgress(s.v, key, job)
	if !isRunning || job.Step == state.StepPaused || deployment.ChangeOf(s.v.ServiceSpec(job.Target), spec) != deployment.NewDigests {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.StackWaiting, "%s gets its new image once its current run has ended", spec.Name)
}

// awaitedUpdate returns why a service waits for another one, or the zero reason.
func (s *stackRun) awaitedUpdate(spec *manifest.Service) state.Reason {
	why, until := s.ties.JobWait(&s.next, data.User{Stack: s.name, Declarations: &s.release.Stack, Spec: spec}, s.now.Log)
	e := s.v.Services.Ref(state.ServiceKey(s.name, spec.Name))
	if why.ID == "" && e != nil && !ties.RunsOnce(spec) && s.now.Log.Before(until) {
		if newcomer := s.ties.AwaitedNewcomer(&s.next, spec, s.now.Log); newcomer != "" && s.isUpdate(&e.Value, spec) {
			why = plan.Reasonf(catalog.StackWaiting, "%s waits until %s is deployed", spec.Name, newcomer)
		}
	}
	if why.ID != "" {
		s.plan.WakeAt(s.name, plan.Earlier(until, s.now.Log.Add(time.Second)))
	}
	return why
}

// holdRerun returns why a job that has its spec, but no task for this run, must wait. A retry takes no turn.
func (s *serviceRun) holdRerun(svc *state.Service, target *manifest.Service) state.Reason {
	isDue := deployment.IsOneTimeJob(target) && svc.Step == state.StepUpdating && !s.isFailureHook(s.service)
	isOfRun := func(t rollout.Task) bool { return t.Spec == svc.Target && t.Restart == svc.Restart }
	if !isDue || !s.isOrdered() || slices.ContainsFunc(deployment.TasksOf(s.v, s.key), isOfRun) {
		return state.Reason{}
	}
	why := s.awaitedUpdate(target)
	if why.ID != "" {
		s.next.Delay = why
		why.ID = catalog.ReasonDependsOn
	}
	return why
}

// isUpdate reports whether a service that works would get new tasks or files. A repair does not wait.
func (s *stackRun) isUpdate(svc *state.Service, next *manifest.Service) bool {
	isAdded := change.StableSpec(s.v, &s.next, next.Name) == ""
	isChanged := !reflect.DeepEqual(s.v.ServiceSpec(svc.Target).Containers, next.Containers)
	return !isAdded && isChanged && !next.Job() && svc.Step != state.StepPaused
}
