package compat

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferNames drops the charts and container names of a stack if the log format lacks them, or if recording them would
// be the only change of a stack that an earlier release has deployed.
func deferNames(v *state.View, next *manifest.Stack, format int) {
	hasNames := func(s *manifest.Stack) bool { return len(s.Charts)+len(s.MainContainers) > 0 }
	if !hasNames(next) {
		return
	}
	plain := *next
	plain.Charts, plain.MainContainers = nil, nil
	if format == 0 || format >= state.CausesFormat {
		deployed := FindDeployed(v, plain.Name)
		if !deployed.IsKnown || hasNames(&deployed.Stack) || manifest.Hash(&plain) != manifest.Hash(&deployed.Stack) {
			return
		}
	}
	*next = plain
}
