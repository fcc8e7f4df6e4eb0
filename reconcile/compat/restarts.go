package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Releases up to 0.8.0 did not store restartUnhealthy: true. It is left out until the stack changes, and is the default
// until then; see [state.Stack.SparesUnhealthy]. The other shims must compare a stack without it, so [WithoutRestarts]
// comes before them and [RestoreRestarts] after.

func restartsUnhealthy(s manifest.Service) bool { return s.RestartUnhealthy }

// WithoutRestarts returns the bundle without that key in the stacks that may predate it. It does not modify b.
func WithoutRestarts(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	return EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		stack, _ := v.Stacks.Get(next.Name)
		if stack.Value.SparesUnhealthy || !slices.ContainsFunc(next.Services, restartsUnhealthy) {
			return nil
		}
		next.Services = slices.Clone(next.Services)
		for i := range next.Services {
			next.Services[i].RestartUnhealthy = false
		}
		return nil
	})
}

// RestoreRestarts copies the key from rendered to the stacks of b that change anyway. It does not modify b.
func RestoreRestarts(v *state.View, b, rendered *manifest.Bundle) *manifest.Bundle {
	out := *b
	out.Stacks = slices.Clone(b.Stacks)
	for i := range out.Stacks {
		next, full := &out.Stacks[i], &rendered.Stacks[i]
		isSet := slices.ContainsFunc(full.Services, restartsUnhealthy)
		if !isSet || manifest.Hash(next) == manifest.Hash(&FindDeployed(v, next.Name).Stack) {
			continue
		}
		next.Services = slices.Clone(next.Services)
		for k := range next.Services {
			want := full.Service(next.Services[k].Name)
			next.Services[k].RestartUnhealthy = want != nil && want.RestartUnhealthy
		}
	}
	return &out
}
