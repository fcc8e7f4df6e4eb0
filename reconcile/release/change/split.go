package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// KeepsShare is the filter for the services of a split. One that has left Git keeps its share until that commit is
// deployed, so that a rename does not shift the requests to another version.
func KeepsShare(v *state.View, stack, service string) bool {
	return lookup.Applied(v, stack).Services[service] != "" || StableSpec(v, lookup.Stack(v, stack), service) != ""
}

// shiftsRequests reports whether the updates of two services both change their part of the same split, or of the same
// requests to a Kubernetes Service.
func shiftsRequests(a, b link) bool {
	own := a.changedShares()
	others := b.changedShares()
	for _, match := range state.Keys(own) {
		if isShared, isChanged := others[match]; isChanged && (isShared || own[match]) {
			return true
		}
	}
	return false
}

// changedShares returns the matches of the routes that an update adds, removes or gives another weight. The value is
// true if the route has a weight or names a Kubernetes Service, before or after.
func (l link) changedShares() map[string]bool {
	changed := map[string]bool{}
	addMissing := func(spec, other *manifest.Service) {
		weights := map[string]int{}
		for i := range other.Routes {
			weights[other.Routes[i].Match(other.Name)] = other.Routes[i].Weight
		}
		for i := range spec.Routes {
			r := &spec.Routes[i]
			match := r.Match(spec.Name)
			if weight, exists := weights[match]; !exists || weight != r.Weight {
				changed[match] = changed[match] || r.Weight > 0 || r.Frontend != ""
			}
		}
	}
	addMissing(l.from.Spec, l.to.Spec)
	addMissing(l.to.Spec, l.from.Spec)
	return changed
}

// mixesAccessRules reports whether two services share the requests of a route, and admit different clients.
func mixesAccessRules(a, b *manifest.Service) bool {
	rules := map[string]string{} // by match
	for i := range a.Routes {
		if r := &a.Routes[i]; r.Weight > 0 {
			rules[r.Match(a.Name)] = r.AccessHash()
		}
	}
	return slices.ContainsFunc(b.Routes, func(r manifest.Route) bool {
		rule, isShared := rules[r.Match(b.Name)]
		return isShared && rule != r.AccessHash()
	})
}
