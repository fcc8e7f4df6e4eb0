package routes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides which of the routes with the same match receive its requests.

// markShadowed sets ShadowedBy in routes that are sorted by rank.
func markShadowed(all []Route) {
	equal := map[string][]*Route{}
	for i := range all {
		r := &all[i]
		match := r.Match(r.Service.Key)
		if r.Frontend != "" {
			match = r.Service.PodNetwork() + " " + match
		}
		equal[match] = append(equal[match], r)
	}
	for _, match := range state.Keys(equal) {
		rivals := equal[match]
		serving := selectServing(rivals)
		for _, r := range rivals {
			if !slices.Contains(serving, r) {
				r.ShadowedBy = serving[0].Service.Key
			}
		}
	}
}

// selectServing returns the best of some equal routes, which are sorted by rank, or else the split of its stack.
func selectServing(rivals []*Route) []*Route {
	own := filterRoutes(rivals, func(r *Route) bool { return r.Stack == rivals[0].Stack })
	if !slices.ContainsFunc(own, (*Route).isWeighted) {
		return rivals[:1]
	}
	staying := filterRoutes(own, (*Route).keepsShare)
	if len(staying) > 0 && !slices.ContainsFunc(staying, (*Route).isDown) {
		own = staying
	}
	// A route without a weight is from before or after the split. Without it, a small share would become the whole.
	for _, r := range own {
		if !r.isWeighted() && !r.isDown() {
			return []*Route{r}
		}
	}
	return filterRoutes(own, (*Route).isWeighted)
}

func filterRoutes(all []*Route, keep func(*Route) bool) []*Route {
	return slices.DeleteFunc(slices.Clone(all), func(r *Route) bool { return !keep(r) })
}

func (r Route) isWeighted() bool { return r.Weight > 0 }

func (r Route) isDown() bool { return !r.Service.CanAnswer() && !r.Service.IsAsleep() }

func (r Route) keepsShare() bool { return change.KeepsShare(r.view, r.Stack, r.Service.Manifest.Name) }
