package compat

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func hasPods(s *manifest.Stack) bool { return len(s.Services) > 0 && s.Services[0].IsPod() }

// deferLifetimes applies [manifest.Stack.DropLifetimes] to a stack that was deployed without those fields, until the
// next commit.
func deferLifetimes(v *state.View, b *manifest.Bundle, next *manifest.Stack) {
	src, _ := v.Sources.Get(b.Source)
	awaitsCommit := func(name string) bool {
		if src.Value.Accepted.Commit != b.Revision.Commit {
			return false
		}
		deployed := FindDeployed(v, name)
		return deployed.IsKnown && !hasPods(&deployed.Stack)
	}
	if hasPods(next) && awaitsCommit(next.Name) {
		next.DropLifetimes()
	}
}

// HasUnknownClaims reports whether a spec is that of a Kubernetes workload whose release did not record which claims
// are marked to be kept.
func HasUnknownClaims(spec *manifest.Service) bool { return !spec.IsPod() && spec.DNS.Domain != "" }
