package answers

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a deployment is blamed for the broken site of another stack.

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
