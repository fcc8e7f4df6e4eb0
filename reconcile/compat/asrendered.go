package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Some shims recognize the work of an earlier release by comparing a rendering with the deployed stack. A commit can
// deploy the very same thing on purpose, so these shims skip a stack that is marked [state.Stack.AsRendered].

// IsAsRendered reports whether a stack that was accepted with the given release has left all shims behind. spec and
// problems are results of the adaptation.
func IsAsRendered(old *state.Stack, release string, spec *manifest.Stack, problems []manifest.Problem) bool {
	if old.AsRendered || slices.ContainsFunc(problems, isShimNotice) {
		return old.AsRendered
	}
	// Deferred marks have no notice. They end with any change, and a stack with routes is newer than they are.
	isChanged := release != old.Wanted.Release && (old.Applied == nil || release != old.Applied.Release)
	return isChanged || slices.ContainsFunc(spec.Services, func(s manifest.Service) bool { return len(s.Routes) > 0 })
}

// isShimNotice reports whether a problem says that such a shim has changed the stack.
func isShimNotice(p manifest.Problem) bool {
	ignoresPlatform := p.Rule == "key-no-effect" && strings.HasPrefix(p.Message, "DOCKER_DEFAULT_PLATFORM ")
	return ignoresPlatform || p.Rule == mountKeptRule || p.Rule == dormantValueRule || p.Rule == portKeptRule
}
