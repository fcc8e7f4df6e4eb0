package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func hasPods(s *manifest.Stack) bool { return len(s.Services) > 0 && s.Services[0].IsPod() }

// deferLifetimes applies [manifest.Stack.DropLifetimes] while some node cannot read those fields, and to a stack that
// was deployed without them until the next commit. It does not modify b.
func deferLifetimes(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	src, _ := v.Sources.Get(b.Source)
	awaitsCommit := func(name string) bool {
		if src.Value.Accepted.Commit != b.Revision.Commit {
			return false
		}
		deployed := FindDeployed(v, name)
		return deployed.IsKnown && !hasPods(&deployed.Stack)
	}
	isReadable := format == 0 || format >= state.LifetimesFormat
	out := b
	for i := range b.Stacks {
		if !hasPods(&b.Stacks[i]) || isReadable && !awaitsCommit(b.Stacks[i].Name) {
			continue
		}
		if out == b {
			out = new(*b)
			out.Stacks = slices.Clone(b.Stacks)
		}
		out.Stacks[i].DropLifetimes()
	}
	return out
}

// deferJobRules clears the fields of Jobs that nodes before log format 9 cannot read. It does not modify b.
func deferJobRules(b *manifest.Bundle, format int) *manifest.Bundle {
	if format == 0 || format >= state.JobRulesFormat {
		return b
	}
	out := new(*b)
	out.Stacks = slices.Clone(b.Stacks)
	for i := range out.Stacks {
		stack := &out.Stacks[i]
		if !hasPods(stack) {
			continue
		}
		stack.Services = slices.Clone(stack.Services)
		for k := range stack.Services {
			s := &stack.Services[k]
			s.Definition = ""
			s.Containers = slices.Clone(s.Containers)
			for n := range s.Containers {
				s.Containers[n].MustComplete = false
			}
		}
	}
	return out
}

// HasUnknownClaims reports whether a spec is that of a Kubernetes workload whose release did not record which claims
// are marked to be kept.
func HasUnknownClaims(spec *manifest.Service) bool { return !spec.IsPod() && spec.DNS.Domain != "" }
