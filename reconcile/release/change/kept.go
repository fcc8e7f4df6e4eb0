package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the filters for what a stack keeps while it waits for the stacks that it is tied to.

// IsKept reports whether a stack has left Git, and only its ties delay its removal.
func IsKept(s *state.Stack) bool {
	return s.Ties != nil && s.Ties.IsReady && s.Wanted.Removal() && !s.Removing
}

// IsKeeping reports whether the services that leave a stack wait for its ties.
func IsKeeping(s *state.Stack) bool {
	isFollowingGit := s.Pinned == nil && !s.Removing && (IsKept(s) || !s.Wanted.Removal())
	return s.Ties != nil && !s.Ties.IsReleased && isFollowingGit
}

// Former is what a service still holds from an earlier spec.
type Former struct {
	Ports   []manifest.Port
	Routes  []manifest.Route
	Aliases []Holding
}

// IsEmpty reports whether the service holds nothing from that spec.
func (f Former) IsEmpty() bool { return len(f.Ports)+len(f.Routes)+len(f.Aliases) == 0 }

// FormerOf returns what an old spec holds that the target lacks and the stack's ties keep. old may be nil.
func FormerOf(stack *state.Stack, old, target *manifest.Service) (f Former) {
	if old == nil || !IsKeeping(stack) || len(stack.Ties.Keeps) == 0 {
		return f
	}
	lost := without(Holdings(old), Holdings(target))
	isKept := func(h Holding) bool { return slices.Contains(lost, h) && slices.Contains(stack.Ties.Keeps, h.Value) }
	for _, p := range old.Ports {
		if isKept(portHolding(p)) {
			f.Ports = append(f.Ports, p)
		}
	}
	for i := range old.Routes {
		if isKept(routeHolding(&old.Routes[i])) {
			f.Routes = append(f.Routes, old.Routes[i])
		}
	}
	for _, h := range lost {
		if h.Kind == KindName && isKept(h) && isAttached(target, h.Network) {
			f.Aliases = append(f.Aliases, h)
		}
	}
	return f
}

// Donor is a service that gives up a name.
type Donor struct {
	Service   *state.Service
	Spec      *manifest.Service // the one that has the name
	IsLeaving bool
}

// NameDonors is the filter of addresses. It returns the services that give a name on a network to a service of a
// stack: those of that stack, and of the stacks that it takes over from.
func NameDonors(v *state.View, stack *state.Stack, heir *manifest.Service, network, name string) (all []Donor) {
	hasName := func(spec *manifest.Service) bool { return slices.Contains(Names(spec, network), name) }
	for _, giver := range append([]string{stack.Name}, lookup.Ties(stack).Takes...) {
		other := lookup.Stack(v, giver)
		applied := v.AppliedRelease(other)
		if applied == nil {
			continue
		}
		for key := range v.Services.Below(giver + "/") {
			service := key[len(giver)+1:]
			d := Donor{Service: &v.Services.Ref(key).Value}
			d.IsLeaving = DepartureOf(other, applied, service).WillBeRemoved()
			isSelf := giver == stack.Name && service == heir.Name
			next := v.FindSpec(applied.Services[service])
			if isSelf || !d.IsLeaving && (next == nil || hasName(next)) {
				continue
			}
			for _, hash := range []string{d.Service.Target, d.Service.Stable, d.Service.Former} {
				if d.Spec = v.FindSpec(hash); d.Spec != nil && hasName(d.Spec) {
					all = append(all, d)
					break
				}
			}
		}
	}
	return all
}

// MayBeCalledAs reports whether the clients of a donor's main address may have looked up a name that goes to an heir.
// sharing lists the aliases without an address of their own. Many stacks have a service called web, so if there are
// such aliases, that name alone does not suffice.
func (d Donor) MayBeCalledAs(name string, heir *manifest.Service, sharing []string) bool {
	if name != d.Spec.Name {
		return d.IsLeaving && slices.Contains(sharing, name)
	}
	return len(sharing) == 0 || linkSpecs(d.Spec, heir).keepsRepository()
}

// HasHeir is the filter that keeps a stopped predecessor from returning. It reports whether a service that stays, in its
// own stack or in one that this awaits, cannot run beside it, and did not before.
func HasHeir(v *state.View, stack *state.Stack, svc *state.Service) bool {
	old := userOf(v, stack, svc.Target)
	for _, name := range append([]string{stack.Name}, stack.Ties.Awaits...) {
		other := lookup.Stack(v, name)
		applied := v.AppliedRelease(other)
		for key, e := range v.Services.Below(name + "/") {
			stays := applied != nil && !DepartureOf(other, applied, key[len(name)+1:]).WillBeRemoved()
			conflicts := func(hash string) bool {
				return v.Specs.Has(hash) && link{old, userOf(v, other, hash)}.needsStop(v)
			}
			hasServed := StableSpec(v, stack, old.Spec.Name) != "" // otherwise a revert is taking its place back
			if stays && conflicts(e.Value.Target) && !(hasServed && conflicts(StableSpec(v, other, key[len(name)+1:]))) {
				return true
			}
		}
	}
	return false
}

// HasDeployedHeir reports whether a service was stopped for one of the same name in another stack, which has been
// deployed since. It has nothing left to keep.
func HasDeployedHeir(v *state.View, stack *state.Stack, e state.Entry[state.Service]) bool {
	if !WasHandedOver(&e.Value) || !v.Specs.Has(e.Value.Target) {
		return false
	}
	old := userOf(v, stack, e.Value.Target)
	for name, other := range v.Stacks.All() {
		o := &other.Value.Outcome
		isDeployedSince := other.Value.Source == stack.Source && o.Kind == state.Deployed && o.Ended.After(e.At)
		heir := v.Services.Ref(state.ServiceKey(name, old.Spec.Name))
		if name == stack.Name || !isDeployedSince || heir == nil || !v.Specs.Has(heir.Value.Target) {
			continue
		}
		if (link{old, userOf(v, &other.Value, heir.Value.Target)}).needsStop(v) {
			return true
		}
	}
	return false
}

// IsDataTaken reports whether a service of any stack has the data of a leaving spec among its [NewlyMounted] data.
func IsDataTaken(v *state.View, stack *state.Stack, hash string) bool {
	old := userOf(v, stack, hash)
	for name := range v.Stacks.All() {
		applied := lookup.Applied(v, name)
		for _, next := range lookup.Specs(v, applied) {
			stable := v.FindSpec(lookup.Service(v, state.ServiceKey(name, next.Name)).Stable)
			isNear := linkSpecs(old.Spec, next).mayShareMachine()
			if !next.Job() && WouldShareData(NewlyMounted(&applied.Stack, stable, next), mountsOf(old), isNear) {
				return true
			}
		}
	}
	return false
}

// successorsOf returns the stacks of Git to which an earlier commit has moved a service under its own name.
func successorsOf(v *state.View, stack string, old *manifest.Service) []string {
	return slices.DeleteFunc(slices.Clone(lookup.Ties(lookup.Stack(v, stack)).Awaits), func(name string) bool {
		other := lookup.Stack(v, name)
		next := v.FindSpec(lookup.Applied(v, name).Services[old.Name])
		takesOver := next != nil && slices.Contains(lookup.Ties(other).Takes, stack) && linkSpecs(old, next).keepsRepository()
		return !takesOver || other.Unlisted
	})
}

// HasOtherSuccessor reports whether a leaving service already has its successor, in another stack than the candidate. The
// same name and image then say nothing about the candidate.
func HasOtherSuccessor(v *state.View, stack string, old *manifest.Service, candidate string) bool {
	names := successorsOf(v, stack, old)
	return len(names) > 0 && !slices.Contains(names, candidate)
}

// keepsSuccessor reports whether the revision still has the successor that a leaving service got earlier.
func (r *Revision) keepsSuccessor(old data.User) bool {
	return slices.ContainsFunc(successorsOf(r.View, old.Stack, old.Spec), func(name string) bool {
		next := r.Rendered(name)
		return next != nil && next.Service(old.Spec.Name) != nil
	})
}

// StableSpec returns the hash of a service in the stable release of its stack, or "".
func StableSpec(v *state.View, stack *state.Stack, service string) string {
	return lookup.Release(v, stack.Stable).Services[service]
}

func userOf(v *state.View, stack *state.Stack, hash string) data.User {
	spec := v.ServiceSpec(hash)
	return data.User{Stack: stack.Name, Declarations: &v.ReleaseOf(stack, spec.Name, hash).Stack, Spec: spec}
}

// Added returns the services of a release that the stable one of its stack lacks.
func Added(v *state.View, stack *state.Stack, release *state.Release) []string {
	return slices.DeleteFunc(release.Names(), func(name string) bool { return StableSpec(v, stack, name) != "" })
}

// MayHandOver reports whether a new service may need what the update of another one gives up.
func MayHandOver(v *state.View, stack *state.Stack, updated *manifest.Service, to data.User) bool {
	hash := StableSpec(v, stack, updated.Name)
	if !v.Specs.Has(hash) {
		return false
	}
	old := userOf(v, stack, hash)
	isTaken := func(h Holding) bool {
		return h.Network == "" && slices.Contains(Holdings(to.Spec), h) && Sight(nil).CanPass(h, old.Spec, to.Spec)
	}
	return link{old, to}.needsStop(v) || slices.ContainsFunc(Holdings(old.Spec), isTaken)
}

// WouldShareData is the filter for two tasks of which a plan creates one or both, so that they are not in the view yet.
func WouldShareData(a, b []data.Mount, isSameNode bool) bool {
	_, isShared := data.SharedMount(a, b, isSameNode)
	return isShared
}
