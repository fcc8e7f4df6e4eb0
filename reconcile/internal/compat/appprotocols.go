package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferAppProtocols leaves out app_protocol, which releases up to 0.6.0 ignored, until all nodes read it.
func deferAppProtocols(b *manifest.Bundle, format int) *manifest.Bundle {
	if format == 0 || format >= state.SitesFormat {
		return b
	}
	out := new(*b)
	out.Stacks = slices.Clone(b.Stacks)
	for i := range out.Stacks {
		stack := &out.Stacks[i]
		stack.Services = slices.Clone(stack.Services)
		for k := range stack.Services {
			stack.Services[k].AppProtocols = nil
		}
	}
	return out
}
