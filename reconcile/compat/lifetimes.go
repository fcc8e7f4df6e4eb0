package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func hasPods(s *manifest.Stack) bool { return len(s.Services) > 0 && s.Services[0].IsPod() }

// deferLifetimes applies [manifest.Stack.DropLifetimes] while some node cannot read those fields, and to a stack that
// was deployed without them until the next commit.
func deferLifetimes(v *state.View, b *manifest.Bundle, next *manifest.Stack, format int) {
	src, _ := v.Sources.Get(b.Source)
	awaitsCommit := func(name string) bool {
		if src.Value.Accepted.Commit != b.Revision.Commit {
			return false
		}
		deployed := FindDeployed(v, name)
		return deployed.IsKnown && !hasPods(&deployed.Stack)
	}
	isReadable := format == 0 || format >= state.LifetimesFormat
	if hasPods(next) && (!isReadable || awaitsCommit(next.Name)) {
		next.DropLifetimes()
	}
}

// deferJobRules clears the fields of Jobs that nodes before log format 9 cannot read.
func deferJobRules(next *manifest.Stack, format int) {
	if format == 0 || format >= state.JobRulesFormat || !hasPods(next) {
		return
	}
	next.Services = slices.Clone(next.Services)
	for i := range next.Services {
		s := &next.Services[i]
		s.Definition = ""
		s.Containers = slices.Clone(s.Containers)
		for k := range s.Containers {
			s.Containers[k].MustComplete = false
		}
	}
}

// HasUnknownClaims reports whether a spec is that of a Kubernetes workload whose release did not record which claims
// are marked to be kept.
func HasUnknownClaims(spec *manifest.Service) bool { return !spec.IsPod() && spec.DNS.Domain != "" }
