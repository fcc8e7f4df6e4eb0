package reconcile

import (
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
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		if a.in.Unchanged[next.Name] || a.in.Reviews[next.Name].Deny || a.checkStackOwner(next.Name).ID != "" {
			continue
		}
		starts := a.emptyStarts(next)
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
	var applied state.Release
	stack, _ := a.v.Stacks.Get(next.Name)
	if stack.Value.Applied != nil {
		rel, _ := a.v.Releases.Get(stack.Value.Applied.Release)
		applied = rel.Value
	}
	for i := range next.Services {
		spec := &next.Services[i]
		old, user := a.predecessorOf(spec, next, &applied), data.User{Stack: next.Name, Declarations: next, Spec: spec}
		if old != nil && a.v.Volumes.Len()+len(applied.Stack.Volumes) > 0 {
			was := data.User{Stack: next.Name, Declarations: &applied.Stack, Spec: old}
			out = append(out, locator.NewlyAbandoned(&stack.Value, was, user)...)
		}
		out = append(out, locator.Pruned(old, user)...)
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

// predecessorOf returns the applied spec of a service, or nil. A new service succeeds a removed one that has the same
// image, whatever its tag.
func (a *acceptance) predecessorOf(spec *manifest.Service, next *manifest.Stack, applied *state.Release) *manifest.Service {
	if old := a.v.Specs.Ref(applied.Services[spec.Name]); old != nil {
		return &old.Value.Service
	}
	for _, name := range applied.Names() {
		old := a.v.Specs.Ref(applied.Services[name])
		if old != nil && next.Service(name) == nil && repositoryOf(&old.Value.Service) == repositoryOf(spec) {
			return &old.Value.Service
		}
	}
	return nil
}

func repositoryOf(spec *manifest.Service) string {
	image, _, _ := strings.Cut(spec.Main().Image, "@")
	if colon := strings.LastIndexByte(image, ':'); colon > strings.LastIndexByte(image, '/') {
		return image[:colon]
	}
	return image
}
