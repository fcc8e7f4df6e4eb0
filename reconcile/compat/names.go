package compat

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deferNames drops the charts and container names of a stack if recording them would be the only change of a stack
// that an earlier release has deployed.
func deferNames(v *state.View, next *manifest.Stack) {
	hasNames := func(s *manifest.Stack) bool { return len(s.Charts)+len(s.MainContainers) > 0 }
	if !hasNames(next) {
		return
	}
	plain := *next
	plain.Charts, plain.MainContainers = nil, nil
	deployed := FindDeployed(v, plain.Name)
	if !deployed.IsKnown || hasNames(&deployed.Stack) || manifest.Hash(&plain) != manifest.Hash(&deployed.Stack) {
		return
	}
	*next = plain
}
