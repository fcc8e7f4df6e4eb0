package reconcile

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file checks whether a revision would start a service empty where it had data. That needs approval.

// ReasonStartsEmpty is given when a revision would start a service without the data that it had.
const ReasonStartsEmpty = "data.starts-empty"

// checkEmptyStarts reports whether the revision needs approval because a service would start empty.
func (a *acceptance) checkEmptyStarts(gone []string) (state.Reason, bool) {
	if _, isPreview := state.ParentSource(a.in.Source); isPreview { // its data is disposable
		return state.Reason{}, false
	}
	var found []string
	_, isRenamed := a.checkRename(gone)
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		if a.in.Unchanged[next.Name] || a.in.Reviews[next.Name].Deny || a.checkStackOwner(next.Name).ID != "" {
			continue
		}
		starts := slices.DeleteFunc(a.emptyStarts(next), func(start data.EmptyStart) bool {
			return isRenamed && len(gone) == 1 && start.From == gone[0] // that has a reason of its own
		})
		if len(starts) == 0 || a.wasAccepted(next) {
			continue
		}
		deleted, _ := a.lostVolumes(gone)
		for _, start := range starts {
			found = append(found, start.Describe(deleted))
		}
	}
	return reasonf(ReasonStartsEmpty, "the revision would start a service without its data: %s", state.ListSome(found)),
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
		old := a.predecessorOf(user.Spec, next)
		if old.Spec != nil && a.v.Volumes.Len()+len(old.Declarations.Volumes) > 0 {
			out = append(out, locator.NewlyAbandoned(&a.v.Stacks.Ref(old.Stack).Value, old, user)...)
		}
		if old.Stack != next.Name {
			old.Spec = nil
		}
		out = append(out, locator.Pruned(old.Spec, user)...)
	}
	return out
}

// locator returns the data locator for the view, creating it if needed.
func (a *acceptance) locator() *data.Locator {
	if a.located == nil {
		a.located = (&decision{v: a.v}).locator()
	}
	return a.located
}

// predecessorOf returns the applied version of a service. Its Spec is nil if there is none. A new service succeeds a
// removed one of the source that has the same image, whatever its tag; preferably one of its stack, or of its name.
func (a *acceptance) predecessorOf(spec *manifest.Service, next *manifest.Stack) (found data.User) {
	if applied := a.appliedRelease(next.Name); applied != nil {
		if old := a.v.Specs.Ref(applied.Services[spec.Name]); old != nil {
			return data.User{Stack: next.Name, Declarations: &applied.Stack, Spec: &old.Value.Service}
		}
	}
	for _, old := range a.removedServices() {
		switch {
		case repositoryOf(old.Spec) != repositoryOf(spec):
		case old.Stack == next.Name:
			return old
		case found.Spec == nil || old.Spec.Name == spec.Name:
			found = old
		}
	}
	return found
}

func (a *acceptance) appliedRelease(stack string) *state.Release {
	if e := a.v.Stacks.Ref(stack); e != nil && e.Value.Applied != nil {
		if rel := a.v.Releases.Ref(e.Value.Applied.Release); rel != nil {
			return &rel.Value
		}
	}
	return nil
}

// removedServices lists the applied services of the source that the revision lacks.
func (a *acceptance) removedServices() []data.User {
	if a.removed != nil {
		return a.removed
	}
	a.removed = []data.User{}
	for name, e := range a.v.Stacks.All() {
		applied := a.appliedRelease(name)
		if applied == nil || e.Value.Source != a.in.Source || a.in.Unchanged[name] {
			continue
		}
		next := a.rendered(name)
		isFound := slices.ContainsFunc(a.in.Bundle.Found, func(f manifest.FoundStack) bool { return f.Name == name })
		if next == nil && (isFound || e.Value.Unlisted || e.Value.Removing) { // it is broken, or left Git earlier
			continue
		}
		for _, service := range applied.Names() {
			if old := a.v.Specs.Ref(applied.Services[service]); old != nil && (next == nil || next.Service(service) == nil) {
				a.removed = append(a.removed, data.User{Stack: name, Declarations: &applied.Stack, Spec: &old.Value.Service})
			}
		}
	}
	return a.removed
}

func repositoryOf(spec *manifest.Service) string {
	image, _, _ := strings.Cut(spec.Main().Image, "@")
	if colon := strings.LastIndexByte(image, ':'); colon > strings.LastIndexByte(image, '/') {
		return image[:colon]
	}
	return image
}
