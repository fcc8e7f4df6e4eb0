package endpoints

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes a service that a commit has moved to another stack.

// successorOf returns the spec of the service that takes the name of one that waits to be pruned, or nil.
func successorOf(v *state.View, old Service, all []Service) *manifest.Service {
	stackName, name, _ := strings.Cut(old.Key, "/")
	stack := v.Stacks.Ref(stackName)
	if stack == nil || !change.DepartureOf(&stack.Value, v.AppliedRelease(&stack.Value), name).AwaitsPruning() {
		return nil
	}
	for _, other := range all {
		if other.Key != old.Key && change.TakesName(&stack.Value, name, other.Manifest, other.Revision) {
			return other.Manifest
		}
	}
	return nil
}

// HasMoved reports whether the service's plain name belongs to its successor on a network. Callers prefer their own
// stack, so those that start during the move would otherwise resolve an address that is about to go.
func (s Service) HasMoved(network string) bool {
	isAttached := func(at manifest.Attachment) bool { return at.Network == network }
	return s.successor != nil && slices.ContainsFunc(s.successor.Networks, isAttached)
}
