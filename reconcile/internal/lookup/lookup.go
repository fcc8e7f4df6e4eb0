// Package lookup reads the releases and ties of stacks. What is missing reads as empty. Results must not be modified.
package lookup

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Release returns the release that a stack's Applied or Stable field refers to.
func Release(v *state.View, of *state.Applied) *state.Release {
	if of == nil || !v.Releases.Has(of.Release) {
		return &state.Release{}
	}
	return &v.Releases.Ref(of.Release).Value
}

// Applied returns the applied release of the named stack.
func Applied(v *state.View, stack string) *state.Release {
	e, _ := v.Stacks.Get(stack)
	return Release(v, e.Value.Applied)
}

// Hashes returns the spec hashes of a release, ordered by the names of their services.
func Hashes(release *state.Release) (hashes []string) {
	for _, name := range release.Names() {
		hashes = append(hashes, release.Services[name])
	}
	return hashes
}

// Specs returns the stored specs of a release, ordered by name.
func Specs(v *state.View, release *state.Release) (specs []*manifest.Service) {
	for _, hash := range Hashes(release) {
		if spec := v.FindSpec(hash); spec != nil {
			specs = append(specs, spec)
		}
	}
	return specs
}

// WithDependencies returns some services of a release, followed by all that they depend on, directly or through others.
func WithDependencies(v *state.View, release *state.Release, services ...string) []string {
	return graph.Reach(services, func(name string) (needs []string) {
		for _, d := range v.ServiceSpec(release.Services[name]).DependsOn {
			needs = append(needs, d.Service)
		}
		return needs
	})
}

// Ties returns the ties of a stack.
func Ties(s *state.Stack) state.Ties {
	if s.Ties == nil {
		return state.Ties{}
	}
	return *s.Ties
}
