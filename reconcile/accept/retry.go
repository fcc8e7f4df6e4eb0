package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/retry"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file retries the stacks that went back together with one that a revision changes, or failed through its proxy.

// returningStacks returns the stacks that return with those that the revision deploys.
func (a *acceptance) returningStacks() (names []string) {
	for _, f := range a.in.Bundle.Found {
		stored := a.v.Stacks.Ref(f.Name)
		if stored == nil || stored.Value.Source != a.in.Source {
			continue
		}
		companions := ties.Returning(a.v, &stored.Value)
		if len(companions) == 0 {
			continue
		}
		isDeployable := a.revision.Rendered(f.Name) != nil && !a.in.Reviews[f.Name].Deny && len(a.holds[f.Name]) == 0
		if isDeployable && (a.isChanged(f.Name) || stored.Value.Wanted.Decision != state.DecisionAccepted) {
			names = append(names, companions...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// retryRestOfCommit deploys the returning stacks again.
func (a *acceptance) retryRestOfCommit() {
	written := a.writtenStacks()
	for _, name := range a.returningStacks() {
		if written[name] {
			a.retryUnchangedServices(name)
		} else {
			a.retry(a.v.Stacks.Ref(name), false)
		}
	}
}

// retryBehindProxies deploys the stacks again that failed through a proxy whose settings the revision changes.
func (a *acceptance) retryBehindProxies() {
	for _, f := range a.in.Bundle.Found {
		e := a.v.Stacks.Ref(f.Name)
		if e == nil || e.Value.Source != a.in.Source {
			continue
		}
		if proxy := retry.AwaitedProxy(a.v, &e.Value); proxy != "" && a.reconfigures(proxy) && !a.writtenStacks()[f.Name] {
			a.retry(e, true)
		}
	}
}

// reconfigures reports whether the plan deploys more than new images in a stack.
func (a *acceptance) reconfigures(stack string) bool {
	if !a.deploysChange(stack) {
		return false
	}
	next := a.revision.Rendered(stack)
	var specs []*manifest.Service
	for i := range next.Services {
		specs = append(specs, &next.Services[i])
	}
	return retry.MayFix(a.v, lookup.Applied(a.v, stack), next, specs)
}

// deploysChange reports whether the plan gives a stack a new release.
func (a *acceptance) deploysChange(stack string) bool {
	isDeployed := func(s plan.Step) bool { return s.Action == plan.ActAccept && s.Stack == stack }
	return a.revision.Rendered(stack) != nil && a.isChanged(stack) && slices.ContainsFunc(a.plan.Steps, isDeployed)
}

// isDeployedAgain reports whether the revision is about to retry a stack.
func (a *acceptance) isDeployedAgain(name string) bool {
	return a.canRetry(*lookup.Stack(a.v, name)) && slices.Contains(a.returningStacks(), name)
}

// retryUnchangedServices has a stack that gets a new release try the specs again that were rolled back.
func (a *acceptance) retryUnchangedServices(stack string) {
	if !a.deploysChange(stack) {
		return
	}
	release := ReleaseOf(a.revision.Rendered(stack))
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
func (a *acceptance) retry(e *state.Entry[state.Stack], isForProxy bool) {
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
		case deployment.HasJustFailed(&e.Value, &svc):
			rollout.Retry(&svc)
		case deployment.HasFailed(&svc) && svc.Reason.ID != catalog.RolloutMigrating:
			deployment.Restart(&svc, a.now())
		default:
			continue
		}
		item = append(item, state.Put(key, service.Version, svc))
	}
	a.tie(&e.Value, &next)
	deployment.Follow(&next, state.Applied{Revision: next.Wanted.Revision, Release: next.Wanted.Release}, a.now())
	if isForProxy {
		deployment.MarkRetry(&next)
	}
	a.plan.Items = append(a.plan.Items, append(item, state.Put(next.Name, e.Version, next)))
	a.addStep(plan.ActAccept, plan.CauseRevision, next.Name, plan.Reasonf(catalog.ReasonRevision, "deploying %s again", last.Change()))
}
