package sites

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says which stacks on a site's networks may be behind it, if stacks are listed for nodes.

// machines has what the applied and stable releases of all stacks say about their machines. The stable one counts,
// because a stack that is being listed or moved may break the sites that it leaves.
type machines struct {
	ofStack  map[string][]string // only for the stacks that are listed in each of these releases
	overlays map[string][]string // by stack, the overlay networks that it uses
	users    map[string][]string // by overlay network, the machines that use it
}

func readMachines(v *state.View) *machines {
	m := &machines{ofStack: map[string][]string{}, overlays: map[string][]string{}, users: map[string][]string{}}
	var isOverlay map[string]bool
	for name, e := range v.Stacks.All() {
		var releases []*manifest.Stack
		for _, applied := range []*state.Applied{e.Value.Applied, e.Value.Stable} {
			if applied != nil {
				releases = append(releases, &lookup.Release(v, applied).Stack)
			}
		}
		if slices.ContainsFunc(releases, func(r *manifest.Stack) bool { return r.Machine() == "" }) {
			continue
		}
		for _, release := range releases {
			if isOverlay == nil {
				isOverlay = v.OverlayNetworks()
			}
			m.ofStack[name] = append(m.ofStack[name], release.Machine())
			for _, n := range release.Networks {
				if isOverlay[n.Name] {
					m.overlays[name] = append(m.overlays[name], n.Name)
					m.users[n.Name] = append(m.users[n.Name], release.Machine())
				}
			}
		}
	}
	return m
}

func (m *machines) isListed(stack string) bool { return len(m.ofStack[stack]) > 0 }

// mayBeBehind reports whether a stack can affect a site: it has the proxy, it is seen from the site's machine, or it
// hands something over to the site's stack or takes something from it.
func (m *machines) mayBeBehind(v *state.View, stack string, site *state.Site) bool {
	if !m.isListed(stack) || !m.isListed(site.Stack) || stack == lookup.StackName(site.Proxy) {
		return true
	}
	for _, from := range m.ofStack[site.Stack] {
		isUsedThere := func(network string) bool { return slices.Contains(m.users[network], from) }
		isOverlay := slices.ContainsFunc(m.overlays[stack], isUsedThere)
		if slices.ContainsFunc(m.ofStack[stack], func(to string) bool { return manifest.CanSee(from, to, isOverlay) }) {
			return true
		}
	}
	return discovery.TakesFrom(v, stack, site.Stack) || discovery.TakesFrom(v, site.Stack, stack)
}
