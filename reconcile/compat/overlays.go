package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferOverlays leaves out driver: overlay, which releases up to 0.7.0 discarded, until it makes a difference: some
// stack is listed for a node. An upgrade therefore changes no release.
func deferOverlays(v *state.View, b *manifest.Bundle, next *manifest.Stack) {
	if !slices.ContainsFunc(next.Networks, func(n manifest.Network) bool { return n.Overlay }) {
		return
	}
	if hasListedStack(v, b) {
		return
	}
	next.Networks = slices.Clone(next.Networks)
	for i := range next.Networks {
		next.Networks[i].Overlay = false
	}
}

func hasListedStack(v *state.View, b *manifest.Bundle) bool {
	for _, release := range v.Releases.All() {
		if release.Value.Stack.Node != "" {
			return true
		}
	}
	return slices.ContainsFunc(b.Stacks, func(s manifest.Stack) bool { return s.Node != "" })
}
