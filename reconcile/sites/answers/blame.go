package answers

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides whether a deployment is blamed for the broken site of another stack.

// checkOthers handles the broken sites of other stacks. Those for which this one may have to go back come first,
// because a stall would prevent that.
func (c *siteCheck) checkOthers(broken []*state.Site) {
	var unrelated []*state.Site
	for _, site := range broken {
		switch {
		case c.crashesByItself(site):
		case c.stack.Removing || c.mayBeCause(c.stack, site):
			c.checkOther(site)
		default:
			unrelated = append(unrelated, site)
		}
	}
	for _, site := range unrelated {
		if c.out.Site == nil && !c.out.IsPending {
			c.await(site)
		}
	}
}

// checkOther handles a broken site of another stack, which has the first turn.
func (c *siteCheck) checkOther(site *state.Site) {
	if site.IsUnrelated || !deployment.IsOpen(c.stack) { // it has stalled for this one, or is being removed
		c.fail(site, nil)
		return
	}
	var rivals []string
	for _, other := range c.StacksOf(site) {
		switch {
		case other.Name == c.stack.Name:
		case c.explainsFailure(other, site):
			return
		case isDeploying(other) && other.Name == c.ownerOf(site) && !c.hasFinishedRollback(other):
			c.wait()
			return
		case c.isRival(other, site):
			rivals = append(rivals, other.Name)
		}
	}
	c.fail(site, rivals)
}

// await stalls the deployment for a broken site that does not need it, unless another one is the cause. What a site
// needs is not fully known, so the deployment is neither undone nor a success.
func (c *siteCheck) await(site *state.Site) {
	isUndecided := !site.IsUnrelated && deployment.IsOpen(c.stack)
	mayRepair := false
	for _, other := range c.StacksOf(site) {
		if other.Name == c.stack.Name || !isUndecided {
			continue
		}
		if c.explainsFailure(other, site) {
			return
		}
		mayRepair = mayRepair || isDeploying(other) && !c.hasFinishedRollback(other) && c.mayBeCause(other, site)
	}
	if (mayRepair || !c.isConfirmed(site)) && c.wait() {
		return
	}
	why := Describe(site, c.stack.Name)
	why.ID = catalog.SiteAwaited
	why = why.Restate("%s; this change stays, because the site is not known to need it", why.Message)
	c.out.Site = site
	c.out.Failure = why.Advise("see `gitopsctl status %s`; this stall ends once that site answers", site.Stack)
}

// mayBeCause reports whether a change of a stack may have broken a site. If the site's task answers directly, the
// fault is on the way to it, where any connected stack may have a part, such as a login.
func (c *siteCheck) mayBeCause(s *state.Stack, site *state.Site) bool {
	isProxy := slices.ContainsFunc(c.ProxiesOf(site), func(key string) bool { return lookup.StackName(key) == s.Name })
	return isProxy || sites.AnswersDirectly(site, c.SitesOf(site.Stack)) || c.isNeededBy(s, site)
}

// isNeededBy reports whether a site needs a stack for more than its proxy.
func (c *siteCheck) isNeededBy(s *state.Stack, site *state.Site) bool {
	if c.needed[site] == nil {
		c.needed[site] = c.needs.Stacks(site)
	}
	return slices.Contains(c.needed[site], s.Name)
}

func isDeploying(s *state.Stack) bool { return deployment.IsOpen(s) && !change.IsKept(s) }

// isBystander reports whether the outcome of a stack is due to another one.
func isBystander(s *state.Stack) bool { return s.Outcome.Reason.Cause.Code == state.CauseOtherStack }

func (c *siteCheck) hasStalledMeanwhile(other *state.Stack) bool {
	return other.Outcome.Kind == state.Stalled && !other.Outcome.Ended.Before(c.stack.Outcome.Started)
}

func (c *siteCheck) hasFinishedRollback(s *state.Stack) bool {
	return !s.Settled.IsZero() && deployment.HasRolledBackAll(c.View, s)
}

// explainsFailure reports whether the state of another stack is reason enough for a site to fail.
func (c *siteCheck) explainsFailure(other *state.Stack, site *state.Site) bool {
	if site.Stack == c.stack.Name {
		return false
	}
	return c.awaitsFirstDeployment(other) || c.hasStalledMeanwhile(other) && !isBystander(other) && c.staysBroken(other, site)
}

// isRival reports whether another deployment is as likely a cause as this one. An automatic retry has no rival, because
// it has failed before.
func (c *siteCheck) isRival(other *state.Stack, site *state.Site) bool {
	if c.stack.Outcome.IsRetry || areTied(c.stack, other) || deployment.HasRolledBackAll(c.View, other) {
		return false
	}
	hasChanged := isDeploying(other) && deployment.HasBegun(c.View, other) || c.hasStalledMeanwhile(other) && isBystander(other)
	return hasChanged && c.mayBeCause(other, site)
}

// awaitsFirstDeployment reports whether another stack cannot be deployed before this new one.
func (c *siteCheck) awaitsFirstDeployment(other *state.Stack) bool {
	return c.stack.Stable == nil && slices.Contains(lookup.Applied(c.View, other.Name).Stack.DependsOn, c.stack.Name)
}

// staysBroken reports whether a stalled stack still runs the version that has broken a site, or one that does not serve.
func (c *siteCheck) staysBroken(other *state.Stack, site *state.Site) bool {
	if other.Name == site.Stack && isStalledBySite(&other.Outcome) {
		return !deployment.HasRolledBackAll(c.View, other)
	}
	return slices.ContainsFunc(lookup.Applied(c.View, other.Name).Names(), func(name string) bool {
		key := state.ServiceKey(other.Name, name)
		svc := lookup.Service(c.View, key)
		isNew := svc.Bad == "" && !deployment.WentBack(*other) && !c.View.ServiceSpec(svc.Target).Job()
		return isNew && svc.Stable != "" && deployment.HasFailed(svc) && !isServing(c.View, key, svc.Failed)
	})
}

// areTied reports whether two stacks are parts of one change, and go back together.
func areTied(a, b *state.Stack) bool {
	return slices.Contains(lookup.Ties(a).Follows, b.Name) || slices.Contains(lookup.Ties(b).Follows, a.Name)
}

// crashesByItself reports whether tasks of a site's stack still crash after their rollback, and do not need this stack.
// Sharing a proxy or a network does not explain that.
func (c *siteCheck) crashesByItself(site *state.Site) bool {
	owner := lookup.Stack(c.View, site.Stack)
	if owner.Name == c.stack.Name {
		return false
	}
	hasCrashed := func(t rollout.Task) bool { return t.Desired == state.DesiredRun && t.Report.Failures > 0 }
	stillCrashes := func(name string) bool {
		key := state.ServiceKey(owner.Name, name)
		svc := lookup.Service(c.View, key)
		isRolledBack := deployment.WentBack(*owner) || deployment.HasJustFailed(owner, svc)
		isDown := !c.View.ServiceSpec(svc.Target).Job() && !isServing(c.View, key, svc.Failed)
		return isRolledBack && isDown && slices.ContainsFunc(deployment.TasksOf(c.View, key), func(t rollout.Task) bool {
			return t.Spec == svc.Target && hasCrashed(t)
		})
	}
	return slices.ContainsFunc(lookup.Applied(c.View, owner.Name).Names(), stillCrashes) && !c.isNeededBy(c.stack, site)
}
