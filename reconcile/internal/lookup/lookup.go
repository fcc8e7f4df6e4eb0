// Package lookup reads stacks, releases, services and reports. What is missing reads as empty.
// Results must not be modified.
package lookup

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// These stand for what is missing, so that a lookup allocates nothing.
var (
	noStack   state.Stack
	noRelease state.Release
	noService state.Service
	noReport  state.Report
)

// StackName returns the stack of a service key, a task ID or a record name.
func StackName(key string) string {
	stack, _, _ := strings.Cut(key, "/")
	return stack
}

func valueOr[T any](e *state.Entry[T], empty *T) *T {
	if e != nil {
		return &e.Value
	}
	return empty
}

// Stack returns the named stack.
func Stack(v *state.View, name string) *state.Stack { return valueOr(v.Stacks.Ref(name), &noStack) }

// Service returns the service with a key.
func Service(v *state.View, key string) *state.Service {
	return valueOr(v.Services.Ref(key), &noService)
}

// Report returns the report on a task.
func Report(v *state.View, task string) *state.Report { return valueOr(v.Reports.Ref(task), &noReport) }

// Release returns the release that a stack's Applied or Stable field refers to.
func Release(v *state.View, of *state.Applied) *state.Release {
	if of == nil {
		return &noRelease
	}
	return ReleaseByHash(v, of.Release)
}

// ReleaseByHash returns a stored release.
func ReleaseByHash(v *state.View, hash string) *state.Release {
	return valueOr(v.Releases.Ref(hash), &noRelease)
}

// Applied returns the applied release of the named stack.
func Applied(v *state.View, stack string) *state.Release {
	return Release(v, Stack(v, stack).Applied)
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

// HasService reports whether any stored service of a stack matches.
func HasService(v *state.View, stack string, matches func(*state.Service) bool) bool {
	for key := range v.Services.Below(stack + "/") {
		if matches(Service(v, key)) {
			return true
		}
	}
	return false
}

// HasMount reports whether any mount of a service matches. Nested mounts do not count.
func HasMount(spec *manifest.Service, matches func(manifest.Mount) bool) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, matches)
	})
}

// DependsOn reports whether a list of dependencies names a service.
func DependsOn(all []manifest.Dependency, service string) bool {
	return slices.ContainsFunc(all, func(d manifest.Dependency) bool { return d.Service == service })
}

// HostSide returns the part of a published port that identifies it on a node. Two ports conflict if it is equal.
func HostSide(p manifest.Port) manifest.Port {
	if p.HostIP == "0.0.0.0" {
		p.HostIP = ""
	}
	return manifest.Port{HostIP: p.HostIP, Published: p.Published, Protocol: p.Proto()}
}
