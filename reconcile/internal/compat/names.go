package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferNames drops the charts and container names of a stack if the log format lacks them, or if recording them would
// be the only change of a stack that an earlier release has deployed.
func deferNames(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	hasNames := func(s *manifest.Stack) bool { return len(s.Charts)+len(s.MainContainers) > 0 }
	out := b
	for i := range b.Stacks {
		if !hasNames(&b.Stacks[i]) {
			continue
		}
		plain := b.Stacks[i]
		plain.Charts, plain.MainContainers = nil, nil
		if format == 0 || format >= state.CausesFormat {
			deployed := FindDeployed(v, plain.Name)
			if !deployed.IsKnown || hasNames(&deployed.Stack) || manifest.Hash(&plain) != manifest.Hash(&deployed.Stack) {
				continue
			}
		}
		if out == b {
			out = new(*b)
			out.Stacks = slices.Clone(b.Stacks)
		}
		out.Stacks[i] = plain
	}
	return out
}
