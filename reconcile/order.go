package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/ties"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file delays the updates that need a service which changes with them, in any stack: a job, and a caller of a new
// name. A service that waits keeps its current spec, and so do those that depend on it.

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
	awaited, hasFailed := s.ties.AwaitedCallee(&s.next, spec.Name)
	if awaited != "" && (hasFailed || s.tie.Culprit != "") {
		return turnNever
	}
	if opening := s.ties.OpeningCallee(&s.next, spec.Name, s.now.Log); awaited == "" && opening != "" {
		s.plan.WakeAt(s.name, s.now.Log.Add(time.Second)) // the reports of another stack do not wake this one
		s.next.Delay = plan.Reasonf(plan.ReasonWaiting, "%s waits until %s listens", spec.Name, opening)
		return turnWaits
	}
	deadline := s.next.Outcome.Started.Add(spec.Update.Deadline.Std())
	hasOwnDeadline := s.v.Services.Has(awaited) // a callee that has begun
	if awaited == "" && ties.RunsOnce(spec) {
		awaited = s.ties.AwaitedServer(&s.next, data.User{Stack: s.name, Declarations: &s.release.Stack, Spec: spec})
	}
	if awaited == "" || !hasOwnDeadline && !s.now.Log.Before(deadline) {
		return turnNow
	}
	if !hasOwnDeadline {
		s.plan.WakeAt(s.name, deadline)
	}
	s.next.Delay = plan.Reasonf(plan.ReasonWaiting, "%s waits until %s is deployed", spec.Name, awaited)
	return turnWaits
}
