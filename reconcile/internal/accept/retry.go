package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/sites"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file retries the stacks that a revision leaves as they are, if it may remove the cause of their failure.

// retryCallers deploys the stacks again that failed while a name that they mention was missing, once it is back.
// stillLost lists the names that remain missing.
func (a *acceptance) retryCallers(stillLost []state.LostName) {
	for _, lost := range a.src.LostNames {
		e := a.v.Stacks.Ref(lost.Stack)
		if e != nil && !slices.Contains(stillLost, lost) && !a.writtenStacks()[lost.Stack] {
			a.retry(e)
		}
	}
}

// retryFrontends deploys the stacks again that were rolled back for the errors of their routes, if the revision may
// repair another stack behind them. That one changed at the same time, and has failed or still breaks the route.
func (a *acceptance) retryFrontends() {
	written := a.writtenStacks()
	var index routes.Index
	for name, e := range a.v.Stacks.All() {
		last, _ := deployment.Latest(&e.Value)
		hasGoneBack := deployment.WentBack(e.Value) || last.Kind == state.RolledBack
		if written[name] || !hasGoneBack || last.Reason.ID != plan.ReasonRouteErrors {
			continue
		}
		serving := a.servingStacks(&e.Value)
		mayRepair := func(other string) bool {
			backend := a.v.Stacks.Ref(other)
			if backend == nil || a.revision.Rendered(other) == nil || !a.isChanged(other) {
				return false
			}
			o, _ := deployment.Latest(&backend.Value)
			return !o.Ended.Before(last.Started) && slices.ContainsFunc(serving, func(frontend *state.Stack) bool {
				isStillDown := slices.ContainsFunc(sites.Of(a.v, frontend.Name), func(s state.Site) bool { return s.IsDown })
				return (hasFailed(&backend.Value) || isStillDown) && index.IsBehind(a.v, &backend.Value, frontend)
			})
		}
		if slices.ContainsFunc(state.Keys(written), mayRepair) {
			a.retry(&e)
		}
	}
}

// servingStacks returns a stack that was rolled back, and those that have its routes again.
func (a *acceptance) servingStacks(s *state.Stack) []*state.Stack {
	all := []*state.Stack{s}
	for i := 0; s.Ties != nil && i < len(s.Ties.Takes); i++ {
		if e := a.v.Stacks.Ref(s.Ties.Takes[i]); e != nil {
			all = append(all, &e.Value)
		}
	}
	return all
}

func hasFailed(s *state.Stack) bool {
	last, _ := deployment.Latest(s)
	return last.Kind == state.RolledBack || last.Kind == state.Stalled
}

// retry deploys the wanted release of a stack again, if that has failed.
func (a *acceptance) retry(e *state.Entry[state.Stack]) {
	next := e.Value
	if deployment.WentBack(next) {
		next.Pinned = nil
	}
	last, _ := deployment.Latest(&e.Value)
	release := a.v.Releases.Ref(next.Wanted.Release)
	hasWantedFailed := last.Release == next.Wanted.Release && hasFailed(&e.Value)
	followsGit := next.Wanted.Decision == state.DecisionAccepted && deployment.FreezeReason(next, nil) == nil
	if release == nil || !hasWantedFailed || !followsGit || deployment.SuspendedInGit(next.Wanted) {
		return
	}
	item := deployment.RestartRelocated(a.v, &next, release.Value, a.now())
	for key, service := range a.v.Services.Below(next.Name + "/") {
		isWritten := slices.ContainsFunc(item, func(c state.Change) bool { return c.Key == key })
		svc := service.Value
		switch {
		case isWritten:
			continue
		case svc.Bad != "":
			rollout.Retry(&svc)
		case deployment.HasFailed(&svc) && !a.v.ServiceSpec(svc.Target).Job():
			svc.Restart++
			svc.Reason = state.Reason{}
			deployment.BeginRollout(&svc, a.now())
		default:
			continue
		}
		item = append(item, state.Put(key, service.Version, svc))
	}
	a.tie(&e.Value, &next)
	deployment.Follow(&next, state.Applied{Revision: next.Wanted.Revision, Release: next.Wanted.Release}, a.now())
	a.plan.Items = append(a.plan.Items, append(item, state.Put(next.Name, e.Version, next)))
	a.addStep(plan.ActAccept, plan.CauseRevision, next.Name, plan.Reasonf(plan.ReasonRevision, "deploying %s again", last.Change()))
}
