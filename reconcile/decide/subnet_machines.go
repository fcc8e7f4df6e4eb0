package decide

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets machines repeat a network's name with other settings, or with the same addresses.
//
// A network stays one across nodes for as long as it can, so that unlisted stacks can join it. A node's part becomes
// separate only when a listed task needs that, and only while all users of the network are listed.

// networkFor returns the network that a service's next task joins on a node.
func (s *stackRun) networkFor(where place, target *manifest.Service, fixed string) (state.Network, state.Reason) {
	n, known := s.recorded(where.network)
	n = s.withoutUnusedParts(where, n)
	separateNode := s.findSeparatePart(where.network, n)
	if target.Machine() == "" && separateNode != "" {
		return n, plan.Reasonf(catalog.NetworkFull, "network %s cannot span nodes: on %s it has its own settings, or repeats "+
			"addresses of another node", where.network, s.v.NodeName(separateNode)).
			Advise("list stack %s under `nodes` in gitops.yaml, or use another network", s.name)
	}
	if target.Machine() == "" || separateNode == "" && !s.hasOnlyListedUsers(where.network) {
		return s.network(where.network, n, known), state.Reason{}
	}
	declared := s.declaredOn(where.network, target.Machine())
	isSame := subnets.HaveSameLayout(n.On(where.node), declared)
	if !known || !isSame && s.ix.addresses().busy[where.network] == 0 {
		return declared, state.Reason{}
	}
	own := n.On(where.node)
	isUnused := len(s.ix.addresses().holders[where]) == 0
	if !isSame && isUnused {
		n.Subnets = withoutKey(n.Subnets, where.node)
		return separate(n, where.node, declared), state.Reason{}
	}
	if own.Subnet == declared.Subnet {
		own.Pool = declared.Pool
	}
	if n.IsSeparateOn(where.node) || s.needsAddressInUse(where, own, state.ServiceKey(s.name, target.Name), fixed) {
		return separate(n, where.node, own), state.Reason{}
	}
	return own, state.Reason{}
}

// withoutUnusedParts removes the separate parts that were released, and that of the node if no task is left on it.
func (d *decision) withoutUnusedParts(where place, n state.Network) state.Network {
	if n.IsSeparateOn(where.node) && len(d.ix.addresses().holders[where]) == 0 {
		n.Subnets = withoutKey(n.Subnets, where.node)
	}
	for _, node := range state.Keys(n.Separate) {
		if n.Subnets[node] == "" {
			n.Separate = withoutKey(n.Separate, node)
		}
	}
	return n
}

func withoutKey[V any](m map[string]V, key string) map[string]V {
	m = maps.Clone(m)
	delete(m, key)
	if len(m) == 0 {
		return nil
	}
	return m
}

// separate returns n with the settings of own on one node.
func separate(n state.Network, node string, own state.Network) state.Network {
	parts := map[string]state.NetworkSettings{}
	maps.Copy(parts, n.Separate)
	parts[node] = state.NetworkSettings{
		Internal: own.Internal, Subnet: own.Subnet, Gateway: own.Gateway, Macvlan: own.Macvlan, Pool: own.Pool,
	}
	n.Separate = parts
	return n
}

// hasOnlyListedUsers reports whether no task on the network can see one on another node.
func (d *decision) hasOnlyListedUsers(network string) bool {
	isNamed := func(n manifest.Network) bool { return n.Name == network }
	for _, e := range d.v.Stacks.All() {
		release := d.ix.applied(e.Value)
		if release != nil && release.Stack.Machine() == "" && slices.ContainsFunc(release.Stack.Networks, isNamed) {
			return false
		}
	}
	return !d.v.OverlayNetworks()[network]
}

// declaredOn returns a network as this stack declares it, or else as another stack of its machine does.
func (s *stackRun) declaredOn(name, machine string) state.Network {
	isDeclaration := func(n manifest.Network) bool { return n.Name == name && !n.External }
	if at := slices.IndexFunc(s.release.Stack.Networks, isDeclaration); at >= 0 {
		return asDeclared(s.name, s.release.Stack.Networks[at])
	}
	for _, owner := range slices.Backward(s.ix.wants().declared[name]) {
		stack := &lookup.Applied(s.v, owner.Name).Stack
		if at := slices.IndexFunc(stack.Networks, isDeclaration); at >= 0 && manifest.CanSee(machine, stack.Machine(), false) {
			return asDeclared(owner.Name, stack.Networks[at])
		}
	}
	return state.Network{}
}

// needsAddressInUse reports whether another node has the fixed address of a service, or the last free one.
func (s *stackRun) needsAddressInUse(where place, n state.Network, service, fixed string) bool {
	if n.Subnet == "" {
		return false
	}
	everywhere := s.ix.addresses().holders[place{network: where.network}]
	here := s.ix.addresses().holders[where]
	if fixed != "" {
		holder := everywhere[fixed].Other(service)
		return holder != "" && here[fixed].Other(service) == "" && !s.goes(holder)
	}
	isSharedWithOthers := len(everywhere) > len(here)
	return isSharedWithOthers && address.IsFull(s.v, &n, everywhere, s.ix.wants().fixed[where.network])
}

// findSeparatePart returns a node on which the network is separate and in use, or "".
func (d *decision) findSeparatePart(name string, n state.Network) string {
	for _, node := range state.Keys(n.Separate) {
		if len(d.ix.addresses().holders[place{node, name}]) > 0 {
			return node
		}
	}
	return ""
}

// checkRoutesStayReachable returns why a listed task cannot bring a network to its node, or the zero Reason. The ingress
// of every node connects to the addresses of routed tasks, so those must not repeat.
func (s *stackRun) checkRoutesStayReachable(where place, n state.Network, target *manifest.Service) state.Reason {
	old, _ := s.recorded(where.network)
	isSeparate := n.IsSeparateOn(where.node)
	isNew := old.Subnets[where.node] != n.Subnets[where.node] || old.IsSeparateOn(where.node) != isSeparate
	if target.Machine() == "" || !isNew || n.Subnet == "" && !isSeparate {
		return state.Reason{}
	}
	next := maps.Collect(address.Networks(s.v))
	for _, name := range state.Keys(s.nets) {
		next[name], _ = s.recorded(name)
	}
	next[where.network] = n
	all := func(yield func(string, state.Network) bool) {
		for _, name := range state.Keys(next) {
			if !yield(name, next[name]) {
				return
			}
		}
	}
	isCutOff := func(spec *manifest.Service, node string) bool {
		if len(spec.Routes) == 0 || len(spec.Networks) == 0 {
			return false
		}
		name := spec.Networks[0].Network
		return address.IsRepeated(all, name, next[name], node)
	}
	refuse := func(routed string) state.Reason {
		return plan.Reasonf(catalog.NetworkFull, "network %s on %s would repeat the addresses or the name of another node's "+
			"network, which the route of %s cannot cross", where.network, s.v.NodeName(where.node), routed).
			Advise("give the networks different names and subnets, or publish a port instead of the route")
	}
	if isCutOff(target, where.node) {
		return refuse(state.ServiceKey(s.name, target.Name))
	}
	for _, e := range s.v.Tasks.All() {
		t := &e.Value
		spec := s.v.ServiceSpec(t.Spec)
		if !t.Ended.IsZero() || t.Stack == s.name || endpoints.MachineOf(s.v, t) == "" || !isCutOff(spec, t.Node) {
			continue
		}
		first, _ := s.v.Networks.Get(spec.Networks[0].Network)
		if !address.IsRepeated(address.Networks(s.v), spec.Networks[0].Network, first.Value, t.Node) {
			return refuse(t.Key())
		}
	}
	return state.Reason{}
}
