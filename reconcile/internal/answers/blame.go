package answers

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Blame says which change has caused the errors of a route.
type Blame struct {
	HasBroken     bool     // the route worked before this deployment
	IsBlamed      bool     // nothing else explains the errors, so they justify a rollback
	OtherSuspects []string // the other stacks that were changing when the errors began
}

// beganInDeployment reports whether errors began in the applied revision, in an earlier attempt at it that was rolled
// back, or in an unfinished one that it replaced.
func (c *routeCheck) beganInDeployment(fault state.RouteFault) bool {
	isEarlierAttempt := func(o state.Outcome) bool {
		return o.Release == c.outcome.Release && o.To.Commit != "" && fault.Deployment.Equal(o.Started)
	}
	if slices.ContainsFunc(c.Stack.History, isEarlierAttempt) {
		return true
	}
	for _, o := range c.Stack.History {
		if o.Kind != state.Superseded {
			break
		}
		if fault.Deployment.Equal(o.Started) {
			return true
		}
	}
	return fault.Deployment.Equal(c.outcome.Started)
}

// endedWithoutRequests reports whether the deployment got its result only because no client had used the route yet.
func (c *routeCheck) endedWithoutRequests(e state.Entry[state.RouteFault]) bool {
	isFirstUse := !e.Value.IsProven && e.At.Before(c.outcome.Ended.Add(AnswerWatch))
	if !isFirstUse || !c.beganInDeployment(e.Value) {
		return false
	}
	isPartial := c.outcome.Kind == state.RolledBack && len(deployment.StillNew(c.View, c.Stack)) > 0
	runsNewCode := c.outcome.Kind == state.Deployed || isPartial && c.out.Blame.HasBroken
	return runsNewCode && !c.hasNewerBackend()
}

// hasNewerBackend reports whether the errors of the stack's routes count against a later deployment behind them.
func (c *routeCheck) hasNewerBackend() bool {
	for _, e := range c.View.Stacks.All() {
		o := &e.Value.Outcome
		isUnfinished := o.Kind == "" || o.Kind == state.Stalled
		if isUnfinished && o.Started.After(c.outcome.Started) && c.Routed.IsBehind(c.View, &e.Value, c.Stack) {
			return true
		}
	}
	return false
}

// otherSuspects returns the other stacks whose deployments may have caused the errors of a frontend, and still run.
func (c *routeCheck) otherSuspects(frontend *state.Stack, fault state.Entry[state.RouteFault]) (names []string) {
	for name, e := range c.View.Stacks.All() {
		other := &e.Value
		if name == c.Stack.Name || !isSuspect(other, fault) || isUndone(c.View, other) {
			continue
		}
		if name == frontend.Name || c.Routed.IsBehind(c.View, other, frontend) && !isBystander(c.View, other, frontend, fault) {
			names = append(names, name)
		}
	}
	return names
}

// isUndone reports whether nothing of a stack's latest change runs any longer, or will in a moment.
func isUndone(v *state.View, s *state.Stack) bool {
	return deployment.WentBack(*s) || s.Outcome.Kind == state.RolledBack && len(deployment.StillNew(v, s)) == 0
}

// addBackends makes the rollouts and rollbacks behind a frontend explain errors during its deployment, as its own do. It
// reports whether one of them has stalled for a failure of its own.
func (c *routeCheck) addBackends(fault state.Entry[state.RouteFault]) (hasFailed bool) {
	for name := range c.View.Stacks.All() {
		backend := &c.View.Stacks.Ref(name).Value
		o := &backend.Outcome
		isReturning := deployment.WentBack(*backend) && o.Started.After(c.outcome.Started)
		if !isReturning && !isSuspect(backend, fault) || !c.Routed.IsBehind(c.View, backend, c.Stack) {
			continue
		}
		if change.IsKept(backend) { // its tasks stop for their successors, and no rollout brings them back
			continue
		}
		tasks := changeOf(c.View, backend)
		failsFirst := !isReturning && c.failsFirst(backend)
		isUp := tasks.areRunning || tasks.areServing && tasks.starting == nil
		if isUp && !isReturning && !failsFirst && hasRoutes(c.View, backend) {
			// Sites often share a network without calling each other, so its rollout alone explains nothing.
			c.backends = append(c.backends, taskChange{changed: tasks.changed, areRunning: true})
			continue
		}
		switch {
		case o.Kind == state.Stalled && !isReturning && (failsFirst || !isStalledByErrors(o)):
			hasFailed = true
		case failsFirst && o.Kind == "" && !c.hasPassed(tasks.changed.Add(watchLimit)): // its rollback may end the errors
			c.backends = append(c.backends, taskChange{changed: tasks.changed})
		default:
			c.backends = append(c.backends, tasks)
		}
	}
	if !c.isOpen() {
		c.backends = nil
	}
	return hasFailed
}

// failsFirst reports whether the deployment of a stack that this one calls has broken a route of its own.
func (c *routeCheck) failsFirst(backend *state.Stack) bool {
	hasBroken := slices.ContainsFunc(trustedFaults(c.View, state.RouteFaults, backend.Name),
		func(e state.Entry[state.RouteFault]) bool { return e.Value.HasAnswered && isSuspect(backend, e) })
	return hasBroken && change.StackCalls(c.View, c.Stack, backend) && !change.StackCalls(c.View, backend, c.Stack)
}

// checkFrontends checks a stack by the routes of others in front of it. A shared network does not prove that they call
// it, so their errors stall the deployment for as long as they last, and roll nothing back.
func (c *routeCheck) checkFrontends() {
	names := c.Routed.Frontends(c.View, c.Stack)
	if len(names) == 0 {
		return
	}
	if !c.Findings.HasRoutes { // otherwise that is done
		c.awaitReports()
	}
	for _, name := range names {
		for _, e := range trustedFaults(c.View, state.RouteFaults, name) {
			if isSuspect(c.Stack, e) {
				c.checkFrontend(&c.View.Stacks.Ref(name).Value, e)
			}
		}
	}
}

func (c *routeCheck) checkFrontend(frontend *state.Stack, e state.Entry[state.RouteFault]) {
	svc, _ := c.View.Services.Get(state.ServiceKey(frontend.Name, e.Value.Service))
	if spec := c.View.FindSpec(svc.Value.Target); spec == nil || spec.IgnoresAnswers {
		return
	}
	isAway := svc.Value.Hold != "" || rollout.Awaits(svc.Value.Reason)
	if isAway || isBystander(c.View, c.Stack, frontend, e) {
		return
	}
	isDeploying := frontend.Outcome.Kind == ""
	mayAwaitThisStack := c.Stack.Stable == nil && len(c.View.AppliedRelease(frontend).Stack.DependsOn) > 0
	if isDeploying && mayAwaitThisStack {
		return
	}
	c.out.Blame.HasBroken = true
	isStalled := isStalledByErrors(c.outcome)
	own := changeOf(c.View, frontend)
	switch {
	case !c.isFailing(e, isStalled):
	case !isStalled && isDeploying: // its rollout or its rollback may end the errors
		c.pendUntil(c.lastChange().changed.Add(AnswerWatch))
	case !isStalled && e.At.Before(own.changed.Add(reportDelay)): // no request has failed since its tasks changed
		c.pendUntil(own.changed.Add(errorSilence))
	case !isStalled && frontend.Down.ID == "": // the errors may be its own
		c.pendUntil(c.lastChange().changed.Add(watchLimit))
	case c.out.Failure.ID == "":
		c.out.Failure = plan.Reasonf(plan.ReasonRouteErrors, "route %s of stack %s began to fail during this deployment",
			e.Value.URL, frontend.Name)
		c.out.Blame.OtherSuspects = c.otherSuspects(frontend, e)
	}
}

// awaitsAnswers reports whether the answers of routes can still change an outcome.
func awaitsAnswers(o *state.Outcome) bool { return o.Kind == "" || isStalledByErrors(o) }

func isStalledByErrors(o *state.Outcome) bool {
	return o.Kind == state.Stalled && o.Reason.ID == plan.ReasonRouteErrors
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
