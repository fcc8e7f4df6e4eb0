package data

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which named volume a name means. The volumes of a listed stack belong to its machine, so another
// machine may have unrelated data under the same name.

// distance ranks the volumes that share a name. A service means the nearest ones.
type distance int

const (
	near      distance = iota
	fallback           // meant if no volume is near, so that the service does not start empty by mistake
	unrelated          // never meant
)

func isNamedVolume(key string) bool { return strings.HasPrefix(key, string(manifest.MountVolume)+"/") }

// isPrivate reports whether a named volume is on the machine for which its stack is listed.
func isPrivate(v *state.View, vol state.Volume) bool {
	machine := lookup.Applied(v, vol.Stack).Stack.Machine()
	return vol.Kind == manifest.MountVolume && machine != "" && machine == v.NodeName(vol.Node)
}

// isGivenUp reports whether Git no longer has the stack of a volume use it.
func isGivenUp(v *state.View, vol state.Volume) bool {
	owner := v.Stacks.Ref(vol.Stack)
	if owner == nil || owner.Value.Removing || owner.Value.Wanted.Removal() {
		return true
	}
	wanted := v.Releases.Ref(owner.Value.Wanted.Release)
	return wanted != nil && !slices.ContainsFunc(lookup.Specs(v, &wanted.Value), func(spec *manifest.Service) bool {
		return UsesVolume(vol.Stack, spec, vol)
	})
}

// isNearStack reports whether a named volume is a stack's own, or among those that its machine shares. machine is ""
// for an unlisted stack.
func isNearStack(v *state.View, stack, machine string, vol state.Volume) bool {
	if machine == "" {
		return vol.Stack == stack || !isPrivate(v, vol)
	}
	return vol.Stack == stack || machine == v.NodeName(vol.Node)
}

// distanceOf ranks a named volume for a service that mounts its name.
func distanceOf(v *state.View, stack string, spec *manifest.Service, vol state.Volume) distance {
	if isNearStack(v, stack, spec.Machine(), vol) || spec.IsGlobal() && spec.MayRunOn(v.NodeName(vol.Node)) {
		return near
	}
	key := state.ServiceKey(stack, spec.Name)
	for _, e := range v.TasksOf(key) {
		t := &e.Value
		if t.Node == vol.Node && t.Desired != state.DesiredStop && UsesVolume(stack, v.ServiceSpec(t.Spec), vol) {
			return near
		}
	}
	residence, _ := state.Residences.Get(v, key)
	node := v.Nodes.Ref(vol.Node)
	isLeftBehind := node != nil && node.Value.Gone == nil && isGivenUp(v, vol)
	if spec.Machine() == "" || residence.Value.Node == vol.Node || isLeftBehind {
		return fallback
	}
	return unrelated
}

// hasNamesake reports whether some node has a volume of the same name that matches.
func hasNamesake(v *state.View, vol state.Volume, matches func(state.Volume) bool) bool {
	for node := range v.Nodes.All() {
		if other := CopyOn(v, node, HomeKey(vol)); other != nil && matches(*other) {
			return true
		}
	}
	return false
}

// meansVolume reports whether a service that mounts the name of a volume means this one.
func meansVolume(v *state.View, stack string, spec *manifest.Service, vol state.Volume) bool {
	isNear := func(other state.Volume) bool { return distanceOf(v, stack, spec, other) == near }
	found := distanceOf(v, stack, spec, vol)
	return found == near || found == fallback && !hasNamesake(v, vol, isNear)
}

// MayInherit reports whether a stack that declares the name of a volume would mean it, once its owner gives it up.
func MayInherit(v *state.View, stack *manifest.Stack, vol state.Volume) bool {
	isNear := func(other state.Volume) bool { return isNearStack(v, stack.Name, stack.Machine(), other) }
	return vol.Kind != manifest.MountVolume || isNear(vol) || !hasNamesake(v, vol, isNear)
}

// copiesFor is copiesOf without the named volumes that a service does not mean.
func (l *Locator) copiesFor(stack string, spec *manifest.Service, key string) []string {
	nodes := l.copiesOf(key)
	if !isNamedVolume(key) {
		return nodes
	}
	var ranked [unrelated + 1][]string
	for _, node := range nodes {
		found := distanceOf(l.v, stack, spec, *l.plannedCopy(node, key))
		ranked[found] = append(ranked[found], node)
	}
	if len(ranked[near]) > 0 {
		return ranked[near]
	}
	return ranked[fallback]
}

// rivals returns the nodes whose copies compete for a name. A machine's volume does only if its stack has another.
func rivals(v *state.View, nodes []string, copyOn func(node string) *state.Volume) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		vol := copyOn(node)
		isOfSameStack := func(other string) bool { return other != node && copyOn(other).Stack == vol.Stack }
		return isPrivate(v, *vol) && !slices.ContainsFunc(nodes, isOfSameStack)
	})
}
