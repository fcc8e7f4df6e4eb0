package answers

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a deployment is blamed for the broken site of another stack.

// checkOther handles a broken site of another stack, which has the first turn.
func (c *siteCheck) checkOther(site *state.Site) {
	if c.crashesByItself(lookup.Stack(c.View, site.Stack)) {
		return
	}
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
		case c.isRival(other):
			rivals = append(rivals, other.Name)
		}
	}
	c.fail(site, rivals)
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
func (c *siteCheck) isRival(other *state.Stack) bool {
	if c.stack.Outcome.IsRetry || areTied(c.stack, other) || deployment.HasRolledBackAll(c.View, other) {
		return false
	}
	return isDeploying(other) && deployment.HasBegun(c.View, other) || c.hasStalledMeanwhile(other) && isBystander(other)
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

// crashesByItself reports whether tasks of another stack still crash after their rollback, and do not need this stack.
// Sharing a proxy or a network does not explain that.
func (c *siteCheck) crashesByItself(owner *state.Stack) bool {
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
	return slices.ContainsFunc(lookup.Applied(c.View, owner.Name).Names(), stillCrashes) && !c.isNeededBy(owner)
}

// isNeededBy reports whether another stack depends on this one, is tied to it, or has a database in it.
func (c *siteCheck) isNeededBy(other *state.Stack) bool {
	release := lookup.Applied(c.View, other.Name)
	isHere := func(key string) bool { return lookup.StackName(key) == c.stack.Name }
	hasDatabaseHere := func(spec *manifest.Service) bool {
		return slices.ContainsFunc(c.databasesOf(other.Name, spec), isHere)
	}
	return areTied(c.stack, other) || slices.Contains(release.Stack.DependsOn, c.stack.Name) ||
		slices.ContainsFunc(lookup.Specs(c.View, release), hasDatabaseHere)
}
