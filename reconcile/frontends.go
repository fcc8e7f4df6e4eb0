package reconcile

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file judges the deployment of a stack without routes by the routes in front of it. A shared network does not prove
// that they call it, so their errors stall the deployment for as long as they last, and roll nothing back.

// awaitsAnswers reports whether the answers of routes can still change an outcome.
func awaitsAnswers(o *state.Outcome) bool { return o.Kind == "" || isStalledByErrors(o) }

func isStalledByErrors(o *state.Outcome) bool {
	return o.Kind == state.Stalled && o.Reason.ID == ReasonRouteErrors
}

// checkFrontends is checkRoutes for a stack without routes.
func (s *stackRun) checkFrontends() {
	if !awaitsAnswers(&s.next.Outcome) {
		return
	}
	names := s.index().routed.Frontends(s.v, &s.next)
	if len(names) == 0 {
		return
	}
	s.awaitReports()
	since := s.unprovenSince()
	for _, name := range names {
		for _, e := range trustedFaults(s.v, state.RouteFaults, name) {
			isNew := e.Value.HasAnswered && !e.At.Add(reportDelay-e.Value.Lasted).Before(since)
			if isNew && e.Value.Deployment.Before(since) { // otherwise the frontend has changed too, and answers for it
				s.checkFrontend(&s.v.Stacks.Ref(name).Value, e)
			}
		}
	}
}

func (s *stackRun) checkFrontend(frontend *state.Stack, e state.Entry[state.RouteFault]) {
	svc, _ := s.v.Services.Get(state.ServiceKey(frontend.Name, e.Value.Service))
	if spec := s.index().spec(svc.Value.Target); spec == nil || spec.IgnoresAnswers {
		return
	}
	s.answers.hasBroken = true
	isStalled := isStalledByErrors(&s.next.Outcome)
	if !s.isFailing(e, isStalled) {
		return
	}
	if mayBeItsOwn := frontend.Down.ID == "" || frontend.Outcome.Kind == ""; mayBeItsOwn && !isStalled {
		settled, _, _ := s.lastChange()
		s.answers.isPending = s.answers.isPending || !s.hasPassed(settled.Add(watchLimit))
		return
	}
	why := reasonf(ReasonRouteErrors, "route %s of stack %s began to fail during this deployment", e.Value.URL, frontend.Name)
	s.answers.failure = cmp.Or(s.answers.failure, why)
}

// unprovenSince returns the start of the deployment, or of the earliest before it that ended without answers.
func (s *stackRun) unprovenSince() time.Time {
	since := s.next.Outcome.Started
	for i := range s.next.History {
		o := &s.next.History[i]
		if o.Kind != state.Superseded && !isStalledByErrors(o) {
			break
		}
		since = o.Started
	}
	return since
}

// hasNewerBackend reports whether the errors of the stack's routes count against a later deployment behind them.
func (s *stackRun) hasNewerBackend() bool {
	for _, e := range s.v.Stacks.All() {
		o := &e.Value.Outcome
		isSuspect := (o.Kind == "" || o.Kind == state.Stalled) && o.Started.After(s.next.Outcome.Started)
		if isSuspect && slices.Contains(s.index().routed.Frontends(s.v, &e.Value), s.name) {
			return true
		}
	}
	return false
}
