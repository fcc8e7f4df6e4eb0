package reconcile

import (
	"reflect"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/ties"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file orders the changes of a commit on each network, in any stack: new services, then updates, then jobs.
// A service that waits keeps its current spec, and so do those that depend on it.

// findTurns records which services may not begin their updates yet.
func (s *stackRun) findTurns() {
	o := &s.next.Outcome
	isUnfinished := o.Kind == "" || o.Kind == state.Stalled
	if !isUnfinished || s.dry != nil || s.next.Pinned != nil || s.v.Format < state.TiesFormat {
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
		t := s.ownTurn(spec)
		for _, dependency := range spec.DependsOn {
			t = max(t, s.turns[dependency.Service])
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
	}
	if job, until := s.ties.RunningJob(&s.next, spec, s.now.Log); job != "" {
		s.plan.WakeAt(s.name, s.now.Log.Add(min(time.Second, until.Sub(s.now.Log))))
		s.next.Delay = plan.Reasonf(plan.ReasonWaiting, "%s waits until %s has run", spec.Name, job)
		return turnWaits
	}
	awaited := ""
	if ties.RunsOnce(spec) {
		awaited = s.ties.AwaitedServer(&s.next, data.User{Stack: s.name, Declarations: &s.release.Stack, Spec: spec})
	} else if e := s.v.Services.Ref(state.ServiceKey(s.name, spec.Name)); e != nil {
		if newcomer := s.ties.AwaitedNewcomer(&s.next, spec, s.now.Log); newcomer != "" && s.isUpdate(&e.Value, spec) {
			awaited = newcomer
		}
	}
	if awaited == "" || !s.now.Log.Before(s.next.Outcome.Started.Add(spec.Update.Deadline.Std())) {
		return turnNow
	}
	s.plan.WakeAt(s.name, s.now.Log.Add(time.Second))
	s.next.Delay = plan.Reasonf(plan.ReasonWaiting, "%s waits until %s is deployed", spec.Name, awaited)
	return turnWaits
}

// isUpdate reports whether a service that works would get new tasks or files. A repair does not wait.
func (s *stackRun) isUpdate(svc *state.Service, next *manifest.Service) bool {
	isAdded := change.StableSpec(s.v, &s.next, next.Name) == ""
	isChanged := !reflect.DeepEqual(s.v.ServiceSpec(svc.Target).Containers, next.Containers)
	return !isAdded && isChanged && !next.Job() && svc.Step != state.StepPaused
}
