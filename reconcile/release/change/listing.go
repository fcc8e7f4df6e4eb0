package change

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds what clients lose because stacks are listed for nodes.

// describeListing describes the ports and connections that a service loses by being listed for a node, or for another
// one than before.
func (f *lossFinder) describeListing(u Update) []string {
	if u.Old == nil || u.Next == nil || u.Next.Machine() == "" || u.Next.Machine() == u.Old.Machine() {
		return nil
	}
	return slices.Concat(f.describeNarrowedPorts(u), f.describeLostPeers(u))
}

// describeNarrowedPorts describes the ports that a service keeps, but that close on other nodes than its new one.
func (f *lossFinder) describeNarrowedPorts(u Update) (texts []string) {
	key := state.ServiceKey(u.Stack, u.Service)
	closed := map[string][]string{} // by the nodes on which they close
	for _, p := range u.Old.Ports {
		h := portHolding(p)
		isKept := slices.ContainsFunc(u.Next.Ports, func(next manifest.Port) bool { return portHolding(next) == h })
		isStillServed := func(node string) bool {
			return node == u.Next.Machine() || slices.ContainsFunc(f.holders[h], func(holder data.User) bool {
				return manifest.CanSee(node, holder.Spec.Machine(), false)
			})
		}
		if nodes := slices.DeleteFunc(f.nodesServing(key, u.Old, p), isStillServed); isKept && len(nodes) > 0 {
			port := fmt.Sprintf("%d/%s", p.Published, p.Proto())
			if p.Published == 0 {
				port = fmt.Sprintf("for container port %d/%s", p.Target, p.Proto())
			}
			closed[state.ListSome(nodes)] = append(closed[state.ListSome(nodes)], port)
		}
	}
	for _, nodes := range state.Keys(closed) {
		texts = append(texts, fmt.Sprintf("%s closes port %s on %s (also on floating addresses), because it is listed for %s",
			key, state.ListSome(slices.Compact(closed[nodes])), nodes, u.Next.Machine()))
	}
	return texts
}

// nodesServing returns the sorted names of the nodes on which a port of a deployed service is open.
func (f *lossFinder) nodesServing(key string, spec *manifest.Service, p manifest.Port) (names []string) {
	addr, err := netip.ParseAddr(p.HostIP)
	isLocal := p.Mode == manifest.PortModeHost || err == nil && !addr.IsUnspecified() || spec.NetworkMode != ""
	isMesh := !isLocal && lookup.Service(f.View, key).Balanced
	for _, e := range f.View.TasksOf(key) {
		if !isMesh || f.View.IsSecondaryFor(e.Value.Node, spec) {
			names = append(names, f.View.NodeName(e.Value.Node))
		}
	}
	for id := range f.View.Nodes.All() {
		name := f.View.NodeName(id)
		if isMesh && manifest.CanSee(name, spec.Machine(), false) && !f.View.IsSecondaryFor(id, spec) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// describeLostPeers describes, for each network, the services that could reach the updated one and no longer can.
func (f *lossFinder) describeLostPeers(u Update) (texts []string) {
	self := data.User{Stack: u.Stack, Spec: u.Next}
	before := Sight(f.View.OverlayNetworks())
	for _, at := range u.Next.Networks {
		var peers, calls []string
		isOtherSourceCut := false
		for _, peer := range f.all {
			old := f.View.FindSpec(lookup.Service(f.View, peer.Key()).Target)
			wasConnected := old != nil && isAttached(old, at.Network) && isAttached(u.Old, at.Network) &&
				before.CanSeeOn(u.Old, old, at.Network)
			switch {
			case !wasConnected || !isAttached(peer.Spec, at.Network) || f.Sight().CanCall(u.Next, peer.Spec):
			case f.isOfOtherSource(peer): // the plan must reveal none of its settings
				isOtherSourceCut = true
			default:
				peers = append(peers, peer.Key())
				calls = slices.Concat(calls, f.findLostCalls(self, peer, at.Network), f.findLostCalls(peer, self, at.Network))
			}
		}
		if slices.Sort(peers); isOtherSourceCut {
			peers = append(peers, "services of another source")
		}
		if len(peers) > 0 {
			text := fmt.Sprintf("%s is listed for %s, and loses its connections on network %s with %s",
				self.Key(), u.Next.Machine(), at.Network, state.ListSome(peers))
			texts = append(texts, text+joinMentions("; ", calls))
		}
	}
	return texts
}

// describeAmbiguities describes each unlisted service that begins to see a name on several machines. The keys are
// those of the updated services that cause it.
func (f *lossFinder) describeAmbiguities(updates map[string]Update) map[string][]string {
	repeated := map[string][]Holding{} // by network
	for _, user := range f.all {
		for _, h := range Holdings(user.Spec) {
			isRepeated := h.Kind == KindName && f.holders[h][0] == user && len(machinesOf(f.holders[h])) > 1
			if isRepeated && !f.Sight()[h.Network] && !slices.Contains(repeated[h.Network], h) {
				repeated[h.Network] = append(repeated[h.Network], h)
			}
		}
	}
	if len(repeated) == 0 {
		return nil
	}
	texts := map[string][]string{}
	for _, viewer := range f.all {
		if viewer.Spec.Machine() != "" || f.isOfOtherSource(viewer) {
			continue
		}
		for _, at := range viewer.Spec.Networks {
			if cause, names := f.findAmbiguous(viewer, repeated[at.Network], updates); len(names) > 0 {
				texts[cause] = append(texts[cause], fmt.Sprintf(
					"%s is not listed for a node, so on network %s it sees these names on several machines: %s; list its stack",
					viewer.Key(), at.Network, state.ListSome(names)))
			}
		}
	}
	return texts
}

// findAmbiguous describes those repeated names that the updates make ambiguous for an unlisted service, and returns
// the key of one such update. A name that its own stack has leads only there.
func (f *lossFinder) findAmbiguous(
	viewer data.User, repeated []Holding, updates map[string]Update,
) (cause string, names []string) {
	var causes []string
	for _, h := range repeated {
		holders := f.holders[h]
		if slices.ContainsFunc(holders, func(holder data.User) bool { return holder.Stack == viewer.Stack }) {
			continue
		}
		isNewViewer := func(u Update) bool { return u.Old == nil || u.Old.Machine() != "" || !isAttached(u.Old, h.Network) }
		isNewHolder := func(holder data.User) bool {
			u, isUpdated := updates[holder.Key()]
			return isUpdated && (u.Old == nil || u.Old.Machine() != holder.Spec.Machine() || !slices.Contains(Holdings(u.Old), h))
		}
		if u, isUpdated := updates[viewer.Key()]; isUpdated && isNewViewer(u) {
			causes = append(causes, viewer.Key())
		} else if at := slices.IndexFunc(holders, isNewHolder); at >= 0 {
			causes = append(causes, holders[at].Key())
		} else {
			continue
		}
		names = append(names, fmt.Sprintf("%s (%s)", h.Value, state.ListSome(machinesOf(holders))))
	}
	if len(names) == 0 {
		return "", nil
	}
	slices.Sort(names)
	return slices.Min(causes), names
}

// machinesOf returns the sorted machines of those services that have one.
func machinesOf(users []data.User) (machines []string) {
	for _, user := range users {
		if machine := user.Spec.Machine(); machine != "" {
			machines = append(machines, machine)
		}
	}
	slices.Sort(machines)
	return slices.Compact(machines)
}
