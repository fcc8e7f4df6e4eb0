package routes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Frontends returns the other stacks through whose routes clients may use a stack: those of the same source that are
// connected to it by networks, directly or through other stacks, or were before a deployment that has not succeeded yet.
func (x *Index) Frontends(v *state.View, stack *state.Stack) []string {
	if len(networksOf(v, stack)) == 0 {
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
		return other == nil || x.Group(v, stack) != x.Group(v, &other.Value)
	})
}

// WatchedFrontends returns the [Index.Frontends] of all stacks that are being deployed, each once.
func (x *Index) WatchedFrontends(v *state.View) (names []string) {
	deploying := map[string][]string{} // by group
	for name, e := range v.Stacks.All() {
		if e.Value.Outcome.Kind == "" && len(networksOf(v, &e.Value)) > 0 {
			group := x.Group(v, &e.Value)
			deploying[group] = append(deploying[group], name)
		}
	}
	if len(deploying) == 0 {
		return nil
	}
	for _, key := range x.Services(v) {
		name := lookup.StackName(key)
		isOther := func(stack string) bool { return stack != name }
		if e := v.Stacks.Ref(name); e != nil && !isBeingRemoved(v, key) && slices.ContainsFunc(deploying[x.Group(v, &e.Value)], isOther) {
			names = append(names, name)
		}
	}
	return slices.Compact(names)
}

// IsBehind reports whether [Index.Frontends] of a stack has another one, given that it has routes.
func (x *Index) IsBehind(v *state.View, stack, frontend *state.Stack) bool {
	return stack.Name != frontend.Name && !frontend.Removing && x.Group(v, stack) == x.Group(v, frontend)
}

// Group returns a key that is the same for the stacks of a source that networks connect.
func (x *Index) Group(v *state.View, stack *state.Stack) string {
	if x.joined == nil || x.joinedAt != v.Index {
		x.joined = joinNetworks(v)
		x.joinedAt = v.Index
	}
	networks := networksOf(v, stack)
	if len(networks) == 0 {
		return stack.Name
	}
	return stack.Source + "/" + x.joined.root(sourceNetwork{stack.Source, networks[0].Name}).name
}

type sourceNetwork struct{ source, name string }

// joinedNetworks is a union-find structure of the networks that the stacks of each source connect.
type joinedNetworks map[sourceNetwork]sourceNetwork

func joinNetworks(v *state.View) joinedNetworks {
	joined := joinedNetworks{}
	for name := range v.Stacks.All() {
		stack := &v.Stacks.Ref(name).Value
		networks := networksOf(v, stack)
		for i := 1; i < len(networks); i++ {
			first := joined.root(sourceNetwork{stack.Source, networks[0].Name})
			if other := joined.root(sourceNetwork{stack.Source, networks[i].Name}); other != first {
				joined[other] = first
			}
		}
	}
	return joined
}

func (j joinedNetworks) root(n sourceNetwork) sourceNetwork {
	parent, hasParent := j[n]
	if !hasParent {
		return n
	}
	root := j.root(parent)
	j[n] = root
	return root
}

// networksOf returns the networks of a stack, and of those from which it is taking something over.
func networksOf(v *state.View, stack *state.Stack) []manifest.Network {
	all := ownNetworks(v, stack)
	for _, giver := range lookup.Ties(stack).Takes {
		all = slices.Concat(all, ownNetworks(v, lookup.Stack(v, giver)))
	}
	return all
}

// ownNetworks returns the networks of the applied release and of the stable one.
func ownNetworks(v *state.View, stack *state.Stack) []manifest.Network {
	applied := v.AppliedRelease(stack)
	if applied == nil {
		return nil
	}
	if deployment.IsUnrestored(stack) { // a new stack returns to having no networks
		return slices.Concat(applied.Stack.Networks, lookup.ReleaseByHash(v, stack.History[0].Release).Stack.Networks)
	}
	if stack.Stable != nil && stack.Stable.Release != stack.Applied.Release {
		return slices.Concat(applied.Stack.Networks, lookup.Release(v, stack.Stable).Stack.Networks)
	}
	return applied.Stack.Networks
}
