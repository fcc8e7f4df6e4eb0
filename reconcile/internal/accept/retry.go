package accept

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file retries the stacks that a revision leaves as they are, if it may remove the cause of their failure.

// retryRestOfCommit deploys the stacks again that may have failed only because another part of their commit had, if the
// revision changes that part.
func (a *acceptance) retryRestOfCommit() {
	written := a.writtenStacks()
	var index routes.Index
	for name, e := range a.v.Stacks.All() {
		if written[name] || e.Value.Source != a.in.Source || !hasFailed(&e.Value) {
			continue
		}
		mayRepair := func(other string) bool {
			isDeployable := a.revision.Rendered(other) != nil && !a.in.Reviews[other].Deny && len(a.holds[other]) == 0
			stored := a.v.Stacks.Ref(other)
			return isDeployable && stored != nil && a.mayRepair(&stored.Value, &e.Value, &index)
		}
		if slices.ContainsFunc(state.Keys(written), mayRepair) {
			a.retry(&e)
		}
	}
}

// mayRepair reports whether the next version of a stack may remove the cause of another one's failure.
func (a *acceptance) mayRepair(next, failed *state.Stack, index *routes.Index) bool {
	last, _ := deployment.Latest(failed)
	other, _ := deployment.Latest(next)
	wasWithheld := next.Wanted.Decision != state.DecisionAccepted
	if !wasWithheld && !a.isChanged(next.Name) {
		return false
	}
	isUndoneBySite := last.Reason.ID == plan.ReasonRouteErrors && (deployment.WentBack(*failed) || last.Kind == state.RolledBack)
	for _, e := range state.Sites.All(a.v) {
		isProxy := strings.HasPrefix(e.Value.Proxy, next.Name+"/")
		isForgottenCaller := last.Reason.Cause.Code == state.CauseOtherStack && (e.Value.Stack == next.Name || isProxy)
		lackedRoute := isProxy && e.Value.Rejected == state.AnswerNoRoute
		isOwnProxy := strings.HasPrefix(e.Value.Proxy, failed.Name+"/") && e.Value.Rejected == state.AnswerNoRoute
		if isUndoneBySite && e.Value.URL == last.Reason.Cause.Site && (isForgottenCaller && !isOwnProxy || lackedRoute) {
			return true
		}
	}
	isConcurrent := !other.Ended.Before(last.Started) && !other.Started.After(last.Ended)
	failedWithIt := wasWithheld && next.Wanted.Revision == last.Revision || hasFailed(next) && isConcurrent
	isApart := next.Stable != nil && failed.Ties == nil && next.Ties == nil && !index.IsBehind(a.v, next, failed)
	return failedWithIt && !isApart && last.Reason.ID != plan.ReasonTied && (isUndoneBySite || a.movesNames(next))
}

// movesNames reports whether the revision removes a service of a stack, or a stack that waits for it.
func (a *acceptance) movesNames(s *state.Stack) bool {
	for _, e := range a.v.Stacks.All() {
		if ties := e.Value.Ties; ties != nil && (e.Value.Name == s.Name || slices.Contains(ties.Awaits, s.Name)) {
			return true
		}
	}
	applied := a.v.AppliedRelease(s)
	return applied != nil && len(change.Dropped(applied, a.revision.Rendered(s.Name))) > 0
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
		case deployment.HasFailed(&svc) && svc.Reason.ID != rollout.ReasonMigrating:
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
