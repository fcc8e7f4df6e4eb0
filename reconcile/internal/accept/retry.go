package accept

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file retries the stacks that a revision leaves as they are, if it may remove the cause of their failure.

// retryRestOfCommit deploys the stacks again that may have failed only because another part of their commit had, if the
// revision changes that part.
func (a *acceptance) retryRestOfCommit() {
	written := a.writtenStacks()
	names := state.Keys(written)
	var index routes.Index
	for name, e := range a.v.Stacks.All() {
		switch {
		case !a.isRepairedBy(names, &e.Value, &index):
		case written[name]:
			a.retryUnchangedServices(name)
		default:
			a.retry(&e)
		}
	}
}

// isRepairedBy reports whether a stack has failed, and the next version of one of some others may remove the cause.
func (a *acceptance) isRepairedBy(others []string, s *state.Stack, index *routes.Index) bool {
	return s.Source == a.in.Source && hasFailed(s) && slices.ContainsFunc(others, func(other string) bool {
		isDeployable := a.revision.Rendered(other) != nil && !a.in.Reviews[other].Deny && len(a.holds[other]) == 0
		stored := a.v.Stacks.Ref(other)
		return other != s.Name && isDeployable && stored != nil && a.mayRepair(&stored.Value, s, index)
	})
}

// isDeployedAgain reports whether the revision is about to retry a stack.
func (a *acceptance) isDeployedAgain(name string) bool {
	s := lookup.Stack(a.v, name)
	if !a.canRetry(*s) {
		return false
	}
	var others []string
	for _, f := range a.in.Bundle.Found {
		others = append(others, f.Name)
	}
	return a.isRepairedBy(others, s, &routes.Index{})
}

// retryUnchangedServices has a stack that gets a new release try the specs again that were rolled back.
func (a *acceptance) retryUnchangedServices(stack string) {
	isDeployed := func(s plan.Step) bool { return s.Action == plan.ActAccept && s.Stack == stack }
	next := a.revision.Rendered(stack)
	if next == nil || !a.isChanged(stack) || !slices.ContainsFunc(a.plan.Steps, isDeployed) {
		return
	}
	release := ReleaseOf(next)
	for _, name := range release.Names() {
		key := state.ServiceKey(stack, name)
		e, _ := a.v.Services.Get(key)
		isWritten := func(c state.Change) bool { return c.Key == key }
		if e.Value.Bad == release.Services[name] && !slices.ContainsFunc(slices.Concat(a.plan.Items...), isWritten) {
			rollout.Retry(&e.Value)
			a.plan.Items = append(a.plan.Items, state.Item{state.Put(key, e.Version, e.Value)})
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
	isRolledBack := func(svc *state.Service) bool { return svc.Bad != "" }
	isUndone := deployment.WentBack(*failed) || last.Kind == state.RolledBack || lookup.HasService(a.v, failed.Name, isRolledBack)
	isUndoneBySite := last.Reason.ID == plan.ReasonRouteErrors && isUndone
	if isUndoneBySite && a.mayRepairSite(next.Name, failed, last.Reason.Cause) {
		return true
	}
	isConcurrent := !other.Ended.Before(last.Started) && !other.Started.After(last.Ended)
	failedWithIt := wasWithheld && next.Wanted.Revision == last.Revision || hasFailed(next) && isConcurrent
	isApart := next.Stable != nil && failed.Ties == nil && next.Ties == nil && !index.IsBehind(a.v, next, failed)
	return failedWithIt && !isApart && last.Reason.ID != plan.ReasonTied && (isUndoneBySite || a.movesNames(next))
}

// mayRepairSite reports whether a stack is the one that could not work with a failed version: the caller whose site
// broke, or a proxy in front of a task that answered. A new image is not tried again for a change of its caller.
func (a *acceptance) mayRepairSite(stack string, failed *state.Stack, cause state.Cause) bool {
	var isCaller, isProxy, hasTaskFailed bool
	isOfOther := cause.Code == state.CauseOtherStack
	for _, e := range state.Sites.All(a.v) {
		site := &e.Value
		switch {
		case site.URL != cause.Site:
		case strings.HasPrefix(site.Proxy, failed.Name+"/"):
			return false
		case strings.HasPrefix(site.Proxy, stack+"/"):
			isProxy = isOfOther || site.Rejected == state.AnswerNoRoute
		default:
			isCaller = isCaller || isOfOther && site.Stack == stack
			hasTaskFailed = hasTaskFailed || site.Proxy == "" && site.Rejected != ""
		}
	}
	return isCaller && !a.wantsNewImage(failed) || isProxy && !hasTaskFailed
}

func (a *acceptance) wantsNewImage(s *state.Stack) bool {
	wanted, _ := a.v.Rendered(s.Wanted.Release)
	return slices.ContainsFunc(wanted.Services, func(next manifest.Service) bool {
		e := a.v.Services.Ref(state.ServiceKey(s.Name, next.Name))
		return e != nil && a.v.ServiceSpec(e.Value.Target).Main().Image != next.Main().Image
	})
}

// movesNames reports whether the revision removes a service of a stack, or a stack that waits for it.
func (a *acceptance) movesNames(s *state.Stack) bool {
	for _, e := range a.v.Stacks.All() {
		if ties := e.Value.Ties; ties != nil && (e.Value.Name == s.Name || slices.Contains(ties.Awaits, s.Name)) {
			return true
		}
	}
	return len(change.Dropped(lookup.Release(a.v, s.Applied), a.revision.Rendered(s.Name))) > 0
}

func hasFailed(s *state.Stack) bool {
	last, _ := deployment.Latest(s)
	return last.Kind == state.RolledBack || last.Kind == state.Stalled
}

// canRetry reports whether the wanted release of a stack has failed, and may be deployed again.
func (a *acceptance) canRetry(s state.Stack) bool {
	last, _ := deployment.Latest(&s)
	hasWantedFailed := last.Release == s.Wanted.Release && hasFailed(&s)
	if deployment.WentBack(s) {
		s.Pinned = nil
	}
	followsGit := s.Wanted.Decision == state.DecisionAccepted && deployment.FreezeReason(s, nil) == nil
	return hasWantedFailed && followsGit && a.v.Releases.Has(s.Wanted.Release) && !deployment.SuspendedInGit(s.Wanted)
}

// retry deploys the wanted release of a stack again, if that has failed.
func (a *acceptance) retry(e *state.Entry[state.Stack]) {
	if !a.canRetry(e.Value) {
		return
	}
	next := e.Value
	next.Pinned = nil
	last, _ := deployment.Latest(&e.Value)
	release := a.v.Releases.Ref(next.Wanted.Release)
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
			deployment.Restart(&svc, a.now())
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
