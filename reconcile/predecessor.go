package reconcile

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the deployed service that a service of a revision continues, also after a rename or a move.

// predecessorsOf returns the applied version of a service. For a new service, it returns each removed one that no other
// new service resembles more. A tie counts for both, so that a guard asks instead of guessing.
func (a *acceptance) predecessorsOf(spec *manifest.Service, next *manifest.Stack) []data.User {
	if applied := a.appliedRelease(next.Name); applied != nil {
		if old := a.v.Specs.Ref(applied.Services[spec.Name]); old != nil {
			return []data.User{{Stack: next.Name, Declarations: &applied.Stack, Spec: &old.Value.Service}}
		}
	}
	if a.predecessors == nil {
		a.predecessors = map[string][]data.User{}
		for _, old := range a.removedServices() {
			for _, key := range a.likeliestSuccessors(old) {
				a.predecessors[key] = append(a.predecessors[key], old)
			}
		}
	}
	all := a.predecessors[state.ServiceKey(next.Name, spec.Name)]
	sharesOnlyImage := func(old data.User) bool {
		score := resemblance(old, next.Name, spec)
		return score[0]+score[1] == 0
	}
	if related := slices.DeleteFunc(slices.Clone(all), sharesOnlyImage); len(related) > 0 {
		return related
	}
	return all
}

// likeliestSuccessors returns the keys of the new services that have a removed one's image, whatever its tag, and
// resemble it most.
func (a *acceptance) likeliestSuccessors(old data.User) (keys []string) {
	var best []int
	needsSameName := a.isBroken(old.Stack)
	for i := range a.in.Bundle.Stacks {
		stack := &a.in.Bundle.Stacks[i]
		applied := a.appliedRelease(stack.Name)
		for k := range stack.Services {
			spec := &stack.Services[k]
			isNew := applied == nil || applied.Services[spec.Name] == ""
			if !isNew || repositoryOf(spec) != repositoryOf(old.Spec) || needsSameName && spec.Name != old.Spec.Name {
				continue
			}
			score := resemblance(old, stack.Name, spec)
			if slices.Compare(score, best) > 0 {
				best = score
				keys = nil
			}
			if slices.Equal(score, best) {
				keys = append(keys, state.ServiceKey(stack.Name, spec.Name))
			}
		}
	}
	return keys
}

// resemblance scores the evidence that spec continues old, the strongest first: the name, the paths of mounts, their
// sources, and the stack.
func resemblance(old data.User, stack string, spec *manifest.Service) []int {
	var sameName, sameTargets, sameSources, sameStack int
	if old.Spec.Name == spec.Name {
		sameName = 1
	}
	for _, m := range spec.Main().Mounts {
		if was := data.MountAt(old.Spec.Main(), m.Target); was != nil {
			sameTargets++
			if was.Source == m.Source {
				sameSources++
			}
		}
	}
	if old.Stack == stack {
		sameStack = 1
	}
	return []int{sameName, sameTargets, sameSources, sameStack}
}

func (a *acceptance) appliedRelease(stack string) *state.Release {
	if e := a.v.Stacks.Ref(stack); e != nil && e.Value.Applied != nil {
		if rel := a.v.Releases.Ref(e.Value.Applied.Release); rel != nil {
			return &rel.Value
		}
	}
	return nil
}

// removedServices lists the applied services of the source that the revision lacks. It may also lack those of a stack
// that does not render, as when a directory is renamed without its entry in gitops.yaml.
func (a *acceptance) removedServices() (removed []data.User) {
	for name, e := range a.v.Stacks.All() {
		applied := a.appliedRelease(name)
		if applied == nil || e.Value.Source != a.in.Source || a.in.Unchanged[name] {
			continue
		}
		next := a.rendered(name)
		if next == nil && (e.Value.Unlisted || e.Value.Removing) { // it left Git earlier
			continue
		}
		for _, service := range applied.Names() {
			if old := a.v.Specs.Ref(applied.Services[service]); old != nil && (next == nil || next.Service(service) == nil) {
				removed = append(removed, data.User{Stack: name, Declarations: &applied.Stack, Spec: &old.Value.Service})
			}
		}
	}
	return removed
}

// isBroken reports whether the revision has the files of a stack, but cannot render them.
func (a *acceptance) isBroken(name string) bool {
	hasFiles := func(f manifest.FoundStack) bool { return f.Name == name && len(f.Files) > 0 }
	return a.rendered(name) == nil && slices.ContainsFunc(a.in.Bundle.Found, hasFiles)
}

func repositoryOf(spec *manifest.Service) string {
	image, _, _ := strings.Cut(spec.Main().Image, "@")
	if colon := strings.LastIndexByte(image, ':'); colon > strings.LastIndexByte(image, '/') {
		return image[:colon]
	}
	return image
}
