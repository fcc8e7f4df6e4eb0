package routes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Frontends returns the stacks through whose routes clients may use a stack that has none: those of the same source
// that share a network with it.
func (x *Index) Frontends(v *state.View, stack *state.Stack) []string {
	var routed []string
	for _, key := range x.Services(v) {
		if name, _, _ := strings.Cut(key, "/"); !isBeingRemoved(v, key) {
			routed = append(routed, name)
		}
	}
	if slices.Contains(routed, stack.Name) {
		return nil
	}
	own := networksOf(v, stack)
	isShared := func(n manifest.Network) bool {
		return slices.ContainsFunc(own, func(o manifest.Network) bool { return o.Name == n.Name })
	}
	return slices.DeleteFunc(slices.Compact(routed), func(name string) bool {
		other := v.Stacks.Ref(name)
		return other == nil || other.Value.Source != stack.Source || !slices.ContainsFunc(networksOf(v, &other.Value), isShared)
	})
}

func networksOf(v *state.View, stack *state.Stack) []manifest.Network {
	if stack.Applied == nil || stack.Removing {
		return nil
	}
	if release := v.Releases.Ref(stack.Applied.Release); release != nil {
		return release.Value.Stack.Networks
	}
	return nil
}
