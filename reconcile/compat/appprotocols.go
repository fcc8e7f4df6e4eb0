package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferAppProtocols leaves out app_protocol, which releases up to 0.6.0 ignored, until all nodes read it.
func deferAppProtocols(next *manifest.Stack, format int) {
	if format == 0 || format >= state.SitesFormat {
		return
	}
	next.Services = slices.Clone(next.Services)
	for i := range next.Services {
		next.Services[i].AppProtocols = nil
	}
}
