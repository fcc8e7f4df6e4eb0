package routes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Frontends returns the other stacks through whose routes clients may use a stack: those of the same source that share
// a network with it, or did so before a deployment that has not succeeded yet.
func (x *Index) Frontends(v *state.View, stack *state.Stack) []string {
	own := networksOf(v, stack)
	if len(own) == 0 {
		return nil
	}
	var routed []string
	for _, key := range x.Services(v) {
		if name, _, _ := strings.Cut(key, "/"); name != stack.Name && !isBeingRemoved(v, key) {
			routed = append(routed, name)
		}
	}
	return slices.DeleteFunc(slices.Compact(routed), func(name string) bool {
		other := v.Stacks.Ref(name)
		return other == nil || other.Value.Source != stack.Source || !haveCommonNetwork(own, networksOf(v, &other.Value))
	})
}

// IsBehind reports whether [Index.Frontends] of a stack has another one, given that it has routes.
func IsBehind(v *state.View, stack, frontend *state.Stack) bool {
	isNeighbor := stack.Name != frontend.Name && stack.Source == frontend.Source && !frontend.Removing
	return isNeighbor && haveCommonNetwork(networksOf(v, stack), networksOf(v, frontend))
}

func haveCommonNetwork(a, b []manifest.Network) bool {
	return slices.ContainsFunc(a, func(n manifest.Network) bool {
		return slices.ContainsFunc(b, func(o manifest.Network) bool { return o.Name == n.Name })
	})
}

// networksOf returns the networks of the applied release and of the stable one.
func networksOf(v *state.View, stack *state.Stack) []manifest.Network {
	applied := v.AppliedRelease(stack)
	if applied == nil {
		return nil
	}
	if stack.Stable != nil && stack.Stable.Release != stack.Applied.Release {
		if stable := v.Releases.Ref(stack.Stable.Release); stable != nil {
			return slices.Concat(applied.Stack.Networks, stable.Value.Stack.Networks)
		}
	}
	return applied.Stack.Networks
}
