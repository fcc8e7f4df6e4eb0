package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file checks whether a revision would start a service empty where it had data. That needs approval.

// ReasonStartsEmpty is given when a revision would start a service without the data that it had.
const ReasonStartsEmpty = "data.starts-empty"

// checkEmptyStarts reports whether the revision needs approval because a service would start empty.
func (a *acceptance) checkEmptyStarts() (state.Reason, bool) {
	if _, isPreview := state.ParentSource(a.in.Source); isPreview { // its data is disposable
		return state.Reason{}, false
	}
	var found []string
	_, isRenamed := a.checkRename()
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		if a.in.Unchanged[next.Name] || a.in.Reviews[next.Name].Deny || a.checkStackOwner(next.Name).ID != "" {
			continue
		}
		starts := slices.DeleteFunc(a.emptyStarts(next), func(start data.EmptyStart) bool {
			return isRenamed && len(a.gone) == 1 && start.From == a.gone[0] // that has a reason of its own
		})
		if len(starts) == 0 || a.wasAccepted(next) {
			continue
		}
		deleted, _ := a.lostVolumes(a.gone)
		for _, start := range starts {
			found = append(found, start.Describe(deleted))
		}
	}
	return plan.Reasonf(ReasonStartsEmpty, "the revision would start a service without its data: %s", state.ListSome(found)),
		len(found) > 0
}

// wasAccepted reports whether a suspended or gated stack already waits with this release, which was approved then.
func (a *acceptance) wasAccepted(next *manifest.Stack) bool {
	e, _ := a.v.Stacks.Get(next.Name)
	w := e.Value.Wanted
	return !e.Value.Removing && w.Decision == state.DecisionAccepted && w.Release == manifest.Hash(releaseOf(next))
}

// emptyStarts compares the mounts of a stack's next version with the data of its applied one.
func (a *acceptance) emptyStarts(next *manifest.Stack) (out []data.EmptyStart) {
	locator := a.locator()
	for i := range next.Services {
		user := data.User{Stack: next.Name, Declarations: next, Spec: &next.Services[i]}
		var inStack *manifest.Service
		for _, old := range a.revision.Predecessors(user) {
			if a.v.Volumes.Len()+len(old.Declarations.Volumes) > 0 {
				out = append(out, locator.NewlyAbandoned(&a.v.Stacks.Ref(old.Stack).Value, old, user)...)
			}
			if old.Stack == next.Name {
				inStack = old.Spec
			}
		}
		out = append(out, locator.Pruned(inStack, user)...)
	}
	return out
}

// locator returns the data locator for the view, creating it if needed.
func (a *acceptance) locator() *data.Locator {
	if a.located == nil {
		a.located = data.NewLocator(a.v, nodes.NewCache(a.v), nil)
	}
	return a.located
}
