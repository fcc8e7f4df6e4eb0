package endpoints

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes a service that a commit has moved to another stack.

// successorOf returns the spec of the service that takes the name of one that waits to be pruned, or nil.
func successorOf(v *state.View, old Service, all []Service) *manifest.Service {
	stackName, name, _ := strings.Cut(old.Key, "/")
	stack := v.Stacks.Ref(stackName)
	if stack == nil || stack.Value.Applied == nil {
		return nil
	}
	release := v.Releases.Ref(stack.Value.Applied.Release)
	if release == nil || release.Value.Services[name] != "" || release.Value.Stack.PruneOff {
		return nil
	}
	for _, other := range all {
		if other.Key != old.Key && other.Manifest.Name == name && isDeploying(&stack.Value, other.Revision) {
			return other.Manifest
		}
	}
	return nil
}

// isDeploying reports whether a revision is the stack's applied one, or one that it has superseded.
func isDeploying(stack *state.Stack, revision manifest.Revision) bool {
	for _, o := range stack.History {
		if o.Kind != state.Superseded {
			break
		}
		if o.Revision == revision {
			return true
		}
	}
	return stack.Applied.Revision == revision
}

// HasMoved reports whether the service's plain name belongs to its successor on a network. Callers prefer their own
// stack, so those that start during the move would otherwise resolve an address that is about to go.
func (s Service) HasMoved(network string) bool {
	isAttached := func(at manifest.Attachment) bool { return at.Network == network }
	return s.successor != nil && slices.ContainsFunc(s.successor.Networks, isAttached)
}
