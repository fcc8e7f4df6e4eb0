package decide

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file allocates subnets and task addresses in a node's address block.
//
// A network gets a subnet on a node when its first task is placed there: the one from ipam, or
// else the first free part of the block that fits its services. The subnet cannot change while a
// task uses it. An unused one is released by Collect, or replaced when a larger one is needed.

// maxReleased bounds the addresses of replaced tasks that a network remembers.
const maxReleased = 16

// The smallest subnets: 61 tasks, or 253 for a named network, which other stacks may join later.
const (
	subnetBits = 26
	sharedBits = 24
)

// place identifies a network on one node, or on all nodes if node is empty.
type place struct{ node, network string }

// scope returns where addresses must be unique. An ipam subnet spans all nodes, unless it is separate.
func scope(node, network string, n state.Network) place {
	if n.Subnet != "" && !n.IsSeparateOn(node) {
		node = ""
	}
	return place{node, network}
}

// addresses allocates an address for a new task on each of its networks.
func (s *stackRun) addresses(node string, target *manifest.Service, m rollout.Move) (map[string]string, state.Reason) {
	networks := target.AddressedNetworks()
	if len(networks) == 0 {
		return nil, state.Reason{}
	}
	key := state.ServiceKey(s.name, target.Name)
	out := make(map[string]string, len(networks))
	var nets []state.Network
	var chosen []address.Subnet
	for _, at := range networks {
		where := place{node, at.Network}
		whole, why := s.networkFor(where, target, at.IPv4)
		if why.ID != "" {
			return nil, why
		}
		n := whole.On(node)
		prefix, why := s.subnet(where, &n, chosen)
		addr := at.IPv4
		switch {
		case why.ID != "":
		case addr == "":
			addr, why = s.allocateAddress(where, &n, prefix, state.SlotKey(key, m.Slot), m.Ready)
		default:
			why = s.checkFixedAddress(where, n, prefix, key, addr)
		}
		whole.Subnets = n.Subnets
		whole.Cursor = n.Cursor
		whole.Released = n.Released
		if why.ID == "" {
			why = s.checkRoutesStayReachable(where, whole, target)
		}
		if why.ID != "" {
			return nil, why
		}
		nets, chosen = append(nets, whole), append(chosen, address.Subnet{Prefix: prefix, Network: at.Network})
		out[at.Network] = addr
	}
	for i, at := range networks {
		s.attach(place{node, at.Network}, nets[i], key, out[at.Network])
	}
	return out, state.Reason{}
}

// allocateAddress picks the address of a slot's next task and advances the cursor in n.
func (s *stackRun) allocateAddress(
	where place, n *state.Network, prefix netip.Prefix, slot string, stopFirst bool,
) (addr string, why state.Reason) {
	var fixed map[string]int
	if n.Subnet != "" { // fixed addresses require ipam
		fixed = address.ReserveLAN(s.v, n, s.ix.wants().fixed[where.network])
	}
	in := scope(where.node, where.network, *n)
	used := s.ix.addresses().holders[in]
	addr = address.NextFree(prefix, n, n.Cursor[in.node], used, fixed)
	replaced := s.replacedAddress(where, slot, prefix, fixed)
	if addr == "" && stopFirst { // lets a full network be updated
		addr = replaced
	}
	if addr == "" {
		fix := "scale its services to 0 and back to get a larger subnet, or move some to another network"
		if n.Pool != nil && n.Pool.Range != "" {
			fix = "set a larger ip_range under ipam.config"
		} else if n.Subnet != "" {
			fix = "set a larger subnet under ipam.config"
		}
		return "", plan.Reasonf(catalog.NetworkFull, "network %s (%s) has no free address left on %s",
			where.network, prefix, s.v.NodeName(where.node)).Advise("%s", fix)
	}
	cursor := map[string]string{}
	maps.Copy(cursor, n.Cursor)
	maps.DeleteFunc(cursor, func(node, _ string) bool { return n.Subnets[node] == "" })
	cursor[in.node] = addr
	released := slices.DeleteFunc(slices.Clone(n.Released), func(a string) bool { return a == addr || a == replaced })
	if replaced != "" {
		released = append(released, replaced)
	}
	n.Cursor, n.Released = cursor, released[max(0, len(released)-maxReleased):]
	return addr, state.Reason{}
}

// checkFixedAddress returns why a service cannot have the address that it asks for, or the zero Reason.
func (s *stackRun) checkFixedAddress(where place, n state.Network, prefix netip.Prefix, service, addr string) state.Reason {
	holder := s.ix.addresses().holders[scope(where.node, where.network, n)][addr].Other(service)
	switch {
	case holder != "" && !s.goes(holder):
		return plan.Reasonf(catalog.NetworkFull, "fixed address %s on network %s is in use by %s",
			addr, where.network, holder).
			Advise("restart that service or choose another address")
	case !address.Contains(prefix, addr) && lacksOwner(s.v, where.network, s.release.Stack.Machine()):
		return plan.Reasonf(catalog.NetworkFull, "fixed address %s needs a subnet, and no stack declares one for network %s",
			addr, where.network).
			Advise("%s", manifest.SubnetAdvice(s.name, where.network, addr))
	case !address.Contains(prefix, addr):
		return plan.Reasonf(catalog.NetworkFull, "fixed address %s is outside subnet %s of network %s on %s",
			addr, prefix, where.network, s.v.NodeName(where.node)).
			Advise("see `gitopsctl diff %s` for a subnet that is not applied, or correct the address", s.name)
	}
	return state.Reason{}
}

// lacksOwner reports whether all stacks that use a network, and that a machine can see, declare it as external.
func lacksOwner(v *state.View, network, machine string) bool {
	declares := func(n manifest.Network) bool { return n.Name == network && !n.External }
	for _, e := range v.Stacks.All() {
		release := v.AppliedRelease(&e.Value)
		isSeen := release != nil && manifest.CanSee(machine, release.Stack.Machine(), false)
		if isSeen && slices.ContainsFunc(release.Stack.Networks, declares) {
			return false
		}
	}
	return true
}

// replacedAddress returns the address of the slot's current task on the node. It returns "" if
// there is none, or if a service is waiting for it as its fixed address.
func (s *stackRun) replacedAddress(where place, slot string, in netip.Prefix, fixed map[string]int) string {
	for _, t := range s.v.TasksIn(slot) {
		addr := t.Value.Addrs[where.network]
		if t.Value.Node == where.node && address.Contains(in, addr) && fixed[addr] == 0 {
			return addr
		}
	}
	return ""
}

// attach records a task's address and the resulting state of the network.
func (s *stackRun) attach(where place, n state.Network, service, addr string) {
	s.use(holding{where, n.Subnet != "", addr, service, 1})
	old, known := s.recorded(where.network)
	if known && old.Equal(&n) {
		return
	}
	changed := n // so that only a network that changes is copied to the heap
	s.nets[where.network] = &changed
	if old.Subnets[where.node] == n.Subnets[where.node] {
		return
	}
	parts := slices.DeleteFunc(slices.Clone(s.parts(where.node)),
		func(p address.Subnet) bool { return p.Network == where.network })
	p := address.Subnet{Prefix: netip.MustParsePrefix(n.Subnets[where.node]), Network: where.network}
	at, _ := slices.BinarySearchFunc(parts, p, address.ByAddress)
	s.taken[where.node] = slices.Insert(parts, at, p)
}

// recorded returns a network with the changes of this plan applied.
func (d *decision) recorded(name string) (state.Network, bool) {
	if n, made := d.nets[name]; made {
		if n == nil {
			return state.Network{}, false
		}
		return *n, true
	}
	e, known := d.v.Networks.Get(name)
	return e.Value, known
}

// network returns a recorded network as the next task joins it. An unused one follows its declaration.
func (s *stackRun) network(name string, n state.Network, known bool) state.Network {
	at := slices.IndexFunc(s.release.Stack.Networks, func(n manifest.Network) bool { return n.Name == name })
	switch {
	case !known && (at < 0 || s.release.Stack.Networks[at].External):
		return s.declared(name)
	case at < 0 || s.release.Stack.Networks[at].External:
		return n
	}
	declared := asDeclared(s.name, s.release.Stack.Networks[at])
	if n.Subnet == declared.Subnet { // it applies to the next addresses, even while tasks have others
		n.Pool = declared.Pool
	}
	if known && (subnets.HaveSameLayout(n, declared) || s.ix.addresses().busy[name] > 0) {
		return n
	}
	return declared
}

// asDeclared returns the initial state of a declared network.
func asDeclared(stack string, n manifest.Network) state.Network {
	return state.Network{
		Stack: stack, Internal: n.Internal, Subnet: n.Subnet, Gateway: n.Gateway, Macvlan: n.Macvlan, Pool: n.Pool,
	}
}

// subnet returns the network's subnet on a node, and allocates it in n if necessary. chosen lists
// the subnets of the task's other networks. why explains a failure.
func (d *decision) subnet(where place, n *state.Network, chosen []address.Subnet) (p netip.Prefix, why state.Reason) {
	have, err := netip.ParsePrefix(n.Subnets[where.node])
	if err == nil && (n.Subnet != "" || len(d.ix.addresses().holders[where]) > 0) {
		return have, state.Reason{}
	}
	others := slices.DeleteFunc(slices.Concat(d.parts(where.node), chosen),
		func(o address.Subnet) bool { return o.Network == where.network })
	slices.SortFunc(others, address.ByAddress)
	if n.Subnet != "" {
		if p, err = netip.ParsePrefix(n.Subnet); err != nil {
			return p, plan.Reasonf(catalog.NetworkFull, "network %s: invalid subnet: %v", where.network, err)
		}
		if at := slices.IndexFunc(others, func(o address.Subnet) bool { return o.Overlaps(p) }); at >= 0 {
			return p, plan.Reasonf(catalog.NetworkFull, "subnet %s of network %s overlaps %s of network %s on %s",
				p, where.network, others[at].Prefix, others[at].Network, d.v.NodeName(where.node)).
				Advise("change it under ipam.config")
		}
	} else {
		e, _ := d.v.Nodes.Get(where.node)
		block, _ := netip.ParsePrefix(e.Value.Block)
		for bits := d.subnetSize(where.network, n.Stack); bits <= subnetBits && !p.IsValid(); bits++ {
			p = address.FirstFit(block, others, bits)
		}
		switch {
		case err == nil && (!p.IsValid() || p.Bits() >= have.Bits()):
			return have, state.Reason{}
		case !p.IsValid():
			advice := "remove unused networks, or let several stacks share one"
			if d.v.Nodes.Len() > 1 {
				advice = "remove unused networks, or add a node with a larger block (--block-bits)"
			}
			return p, plan.Reasonf(catalog.NetworkFull, "network %s has no subnet on %s: the node's block %s is used up by %s",
				where.network, d.v.NodeName(where.node), block, state.Count(len(others), "network")).
				Advise("%s", advice)
		}
	}
	byNode := map[string]string{}
	maps.Copy(byNode, n.Subnets)
	byNode[where.node] = p.Masked().String()
	n.Subnets = byNode
	return p.Masked(), state.Reason{}
}

// declared returns a network as its owning stack declares it. Of several owners, the last one wins.
func (d *decision) declared(name string) state.Network {
	stacks := d.ix.wants().declared[name]
	if len(stacks) == 0 {
		return state.Network{}
	}
	stack := stacks[len(stacks)-1].Name
	for _, n := range slices.Backward(lookup.Applied(d.v, stack).Stack.Networks) {
		if n.Name == name && !n.External {
			return asDeclared(stack, n)
		}
	}
	return state.Network{}
}

// subnetSize returns the prefix length that fits all tasks of a network and their replacements.
func (d *decision) subnetSize(network, stack string) int {
	bits := subnetBits
	if !strings.HasPrefix(network, stack+"_") {
		bits = sharedBits
	}
	for bits > 1 && 1<<(32-bits)-3 < 2*d.ix.wants().tasks[network] {
		bits--
	}
	return bits
}

// parts returns the subnets of a node, sorted by address.
func (d *decision) parts(node string) []address.Subnet {
	if own, ok := d.taken[node]; ok {
		return own
	}
	return d.ix.parts(node)
}

// use reserves or releases an address for the rest of this plan.
func (d *decision) use(h holding) {
	d.ix.addresses().use(h)
	d.used = append(d.used, h)
}

// changedNetworks returns the network changes of this plan. They are applied first, so that no node
// sees a task before its network.
func (d *decision) changedNetworks() []state.Item {
	var out []state.Item
	for _, name := range state.Keys(d.nets) {
		e, _ := d.v.Networks.Get(name)
		change := state.Delete[state.Network](name, e.Version)
		if n := d.nets[name]; n != nil {
			change = state.Put(name, e.Version, *n)
		}
		out = append(out, state.Item{change})
	}
	return out
}

// leaveNetworks deletes the networks of a removed stack. One that other stacks use loses its owner.
func (s *stackRun) leaveNetworks() {
	for _, t := range s.v.Tasks.Below(s.name + "/") { // forgotten with this plan
		for _, network := range state.Keys(t.Value.Addrs) {
			n, _ := s.v.Networks.Get(network)
			where := place{t.Value.Node, network}
			s.use(holding{where, n.Value.Subnet != "", t.Value.Addrs[network], t.Value.Key(), -1})
		}
	}
	for name := range s.v.Networks.All() {
		n, _ := s.recorded(name)
		if n.Stack != s.name {
			continue
		}
		s.nets[name] = nil
		if s.ix.addresses().busy[name] > 0 {
			n.Stack = ""
			s.nets[name] = &n
		}
	}
}
