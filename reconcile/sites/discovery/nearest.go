package discovery

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses the proxy that serves the labels of a service.

// readersOf returns the proxies whose Docker socket shows a service. If there is none, it returns those whose socket did
// before the open deployments, because hiding a site from its proxy is a mistake to notice.
func (s source) readersOf(m *member) source {
	var readers, former source
	for _, proxy := range s {
		hasSeen := slices.ContainsFunc(proxy.versions(), func(version *member) bool {
			return slices.ContainsFunc(m.versions(), func(own *member) bool { return change.MayShareMachine(version.spec, own.spec) })
		})
		if change.MayShareMachine(proxy.spec, m.spec) {
			readers = append(readers, proxy)
		} else if hasSeen {
			former = append(former, proxy)
		}
	}
	if len(readers) == 0 {
		return former
	}
	return readers
}

// nearest returns the proxy that most likely serves a label, or nil. Of those that fit, it is the one on the service's
// node. One on another network will do, because leaving the proxy's network is a mistake to notice. For the same
// reason, a proxy keeps the sites of its stable version until the new one is Deployed.
func (s source) nearest(m *member, h *host) *member {
	rank := func(proxy *member) []int {
		fit := proxy.fitFor(m, h)
		best := fit
		for _, version := range proxy.versions() {
			best = max(best, version.fitFor(m, h))
		}
		hasKnownEntryPoint := len(proxy.entryPoints) > 0 && len(h.entryPoints) > 0
		return []int{best, count(Overlap(proxy.nodes, m.nodes)), fit, count(hasKnownEntryPoint)}
	}
	if len(s) == 0 {
		return nil
	}
	return slices.MaxFunc(s, func(a, b *member) int { return slices.Compare(rank(a), rank(b)) })
}

// fitFor scores how well the settings of this proxy fit a label: first its networks, then its entry points. Those may
// be in a file of the host, so the proxy on the service's node is not passed over for having none.
func (m *member) fitFor(owner *member, h *host) int {
	isListed := func(name string) bool { return m.entryPoints[name] != 0 }
	isLocalAndUnknown := len(h.entryPoints) > 0 && len(m.entryPoints) == 0 && Overlap(m.nodes, owner.nodes)
	mayHaveEntryPoint := isLocalAndUnknown || slices.ContainsFunc(h.entryPoints, isListed)
	return 2*count(change.SharesNetwork(m.spec, owner.spec)) + count(mayHaveEntryPoint)
}

// IsProxy reports whether a service looks like Traefik or Caddy, which read the labels of others.
func IsProxy(spec *manifest.Service) bool {
	return runsProxy(spec, traefik) || runsProxy(spec, caddy)
}

func count(isTrue bool) int {
	if isTrue {
		return 1
	}
	return 0
}

// ProxiesOf returns the sorted keys of the proxies in a source's applied releases that best fit the labels of a spec,
// wherever they run. It reads no mounted files, and returns at once for a spec without such labels.
func ProxiesOf(v *state.View, sourceName string, spec *manifest.Service) (keys []string) {
	hosts := labeledHosts(spec)
	if len(hosts) == 0 {
		return nil
	}
	var proxies source
	for name, e := range v.Stacks.All() {
		if e.Value.Source != sourceName || e.Value.Removing {
			continue
		}
		for _, other := range lookup.Specs(v, lookup.Applied(v, name)) {
			if IsProxy(other) && change.MayShareMachine(other, spec) {
				proxies = append(proxies, newMember(state.ServiceKey(name, other.Name), other, nil))
			}
		}
	}
	owner := &member{spec: spec}
	for _, h := range hosts {
		var best []string
		bestFit := 0
		for _, proxy := range proxies {
			switch fit := proxy.fitFor(owner, &h); {
			case !runsProxy(proxy.spec, h.program):
			case fit > bestFit:
				best = []string{proxy.key}
				bestFit = fit
			case fit == bestFit:
				best = append(best, proxy.key)
			}
		}
		keys = append(keys, best...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}
