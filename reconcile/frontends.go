package reconcile

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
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
	for _, name := range names {
		for _, e := range trustedFaults(s.v, state.RouteFaults, name) {
			if isSuspect(&s.next, e) {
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
	isDeploying := frontend.Outcome.Kind == ""
	release := s.index().applied(*frontend)
	if isDeploying && s.next.Stable == nil && len(release.Stack.DependsOn) > 0 { // it may wait for this first deployment
		return
	}
	s.answers.hasBroken = true
	isStalled := isStalledByErrors(&s.next.Outcome)
	if !s.isFailing(e, isStalled) {
		return
	}
	if mayBeItsOwn := frontend.Down.ID == "" || isDeploying; mayBeItsOwn && !isStalled {
		limit := watchLimit
		if isDeploying { // its rollout or its rollback may end the errors
			limit = AnswerWatch
		}
		settled, _, _ := s.lastChange()
		s.answers.isPending = s.answers.isPending || !s.hasPassed(settled.Add(limit))
		return
	}
	if s.answers.failure.ID == "" {
		s.answers.failure = plan.Reasonf(ReasonRouteErrors, "route %s of stack %s began to fail during this deployment", e.Value.URL, frontend.Name)
		s.answers.otherSuspects = s.otherSuspects(frontend, e)
	}
}

// isSuspect reports whether errors began during the stack's latest deployment, or just after it.
func isSuspect(s *state.Stack, e state.Entry[state.RouteFault]) bool {
	began := e.At.Add(reportDelay - e.Value.Lasted)
	wasOpen := awaitsAnswers(&s.Outcome) || began.Before(s.Outcome.Ended.Add(errorSilence))
	return s.Applied != nil && wasOpen && !began.Before(unprovenSince(s))
}

// unprovenSince returns the start of the deployment, or of the earliest before it that ended without answers.
func unprovenSince(s *state.Stack) time.Time {
	since := s.Outcome.Started
	for i := range s.History {
		o := &s.History[i]
		if o.Kind != state.Superseded && !isStalledByErrors(o) {
			break
		}
		since = o.Started
	}
	return since
}

// otherSuspects returns the other stacks whose deployments may have caused the errors of a frontend.
func (s *stackRun) otherSuspects(frontend *state.Stack, fault state.Entry[state.RouteFault]) (names []string) {
	for name, e := range s.v.Stacks.All() {
		other := &e.Value
		if name == s.name || !isSuspect(other, fault) || deployment.WentBack(*other) {
			continue
		}
		if name == frontend.Name || slices.Contains(s.index().routed.Frontends(s.v, other), frontend.Name) {
			names = append(names, name)
		}
	}
	return names
}

// awaitBackends makes the rollouts of the other suspects explain errors during a frontend's deployment, as its own do. It
// reports whether one of them has stalled for a failure of its own.
func (s *stackRun) awaitBackends() (hasFailed bool) {
	for _, name := range s.answers.otherSuspects {
		backend := &stackRun{decision: s.decision, name: name, next: s.v.Stacks.Ref(name).Value}
		if o := &backend.next.Outcome; o.Kind == state.Stalled && !isStalledByErrors(o) {
			hasFailed = true
			continue
		}
		if s.next.Outcome.Kind != "" {
			continue
		}
		backend.names = s.index().applied(backend.next).Names()
		backend.services = map[string]*state.Service{}
		for key, e := range s.v.Services.Below(name + "/") {
			backend.services[key[len(name)+1:]] = &e.Value
		}
		s.answers.backends = append(s.answers.backends, backend)
	}
	return hasFailed
}

// hasNewerBackend reports whether the errors of the stack's routes count against a later deployment behind them.
func (s *stackRun) hasNewerBackend() bool {
	for _, e := range s.v.Stacks.All() {
		o := &e.Value.Outcome
		isNewer := (o.Kind == "" || o.Kind == state.Stalled) && o.Started.After(s.next.Outcome.Started)
		if isNewer && slices.Contains(s.index().routed.Frontends(s.v, &e.Value), s.name) {
			return true
		}
	}
	return false
}
