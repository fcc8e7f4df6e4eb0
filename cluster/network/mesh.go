package network

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file implements the routing mesh. A node forwards a published port to a task on another
// node from its mesh address, so that replies come back the same way. The mesh address is the first
// address of the node's block, which no task or link has. The receiving node accepts it only for
// the ports that it exposes. Public clients get a second address; see mesh_public.go.

const (
	meshChain         = "mesh-"
	meshForwardChain  = meshChain + "forward"
	meshIncomingChain = meshChain + "incoming"
	meshOutgoingChain = meshChain + "outgoing"
	meshProxiedChain  = meshChain + "proxied"

	meshPeerSet = "meshpeers" // mesh addresses of the other nodes
	exposedSet  = "exposed"   // task address . protocol . port
)

// acceptMeshHosts removes the addresses whose route would hide something else from this node.
func acceptMeshHosts(peers []Peer) (problems []error) {
	if !slices.ContainsFunc(peers, func(p Peer) bool { return len(p.MeshHosts) > 0 }) {
		return nil
	}
	local, err := net.InterfaceAddrs()
	if err != nil {
		problems = append(problems, fmt.Errorf("list the host's addresses: %w", err))
	}
	var taken []netip.Prefix
	for _, a := range local {
		if n, ok := a.(*net.IPNet); ok {
			taken = append(taken, prefixOf(n))
		}
	}
	for _, p := range peers {
		taken = append(taken, p.Block, netip.PrefixFrom(p.Addr, p.Addr.BitLen()), netip.PrefixFrom(p.PublicMesh, 32))
	}
	for i, p := range peers {
		peers[i].MeshHosts = nil
		for _, a := range p.MeshHosts {
			route := netip.PrefixFrom(a, a.BitLen())
			if !a.Is4() || slices.ContainsFunc(taken, route.Overlaps) {
				problems = append(problems, fmt.Errorf("the routing mesh cannot reach %s on node %s: "+
					"the address has another use on this node; change its subnet under ipam.config", a, p.Node))
				continue
			}
			taken, peers[i].MeshHosts = append(taken, route), append(peers[i].MeshHosts, a)
		}
	}
	return problems
}

// dropUnroutable removes the backends of remote services that no peer has. Their traffic would
// otherwise leave by another route.
func (m *Manager) dropUnroutable(services []Service) {
	var routes []netip.Prefix
	for _, p := range m.peers {
		routes = append(routes, p.ranges()...)
	}
	for i, s := range services {
		services[i].Backends = slices.DeleteFunc(slices.Clone(s.Backends), func(a netip.Addr) bool {
			return s.Remote && !slices.ContainsFunc(routes, func(p netip.Prefix) bool { return p.Contains(a) })
		})
	}
}

func (m *Manager) specMesh(spec *tableSpec) {
	key := nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetProto, nftables.TypeInetService)
	peers := setSpec{name: meshPeerSet, set: nftables.Set{KeyType: nftables.TypeIPAddr}}
	exposed := setSpec{name: exposedSet, set: nftables.Set{KeyType: key}}
	for _, p := range m.peers {
		for _, addr := range p.meshAddrs() {
			peers.elements = append(peers.elements, nftables.SetElement{Key: addr.AsSlice()})
		}
	}
	for _, s := range m.balancing.Exposed {
		for _, p := range s.Ports {
			for _, task := range s.Backends {
				key, _, _ := Port{HostIP: task, HostPort: p.Target, Protocol: p.Protocol}.key()
				exposed.elements = append(exposed.elements, nftables.SetElement{Key: key})
			}
		}
	}
	spec.sets = append(spec.sets, peers, exposed)

	var incoming, forward, outgoing, proxied []ruleSpec
	if own := m.balancing.Block.Addr(); own.Is4() {
		incoming, forward, outgoing = probeRules(own), m.meshForwardRules(), meshOutgoingRules(own)
	}
	if public := m.balancing.PublicMesh; public.Is4() {
		outgoing = slices.Insert(outgoing, 0, publicClientRule(public))
		proxied = m.publicProxyRules(public)
	}
	spec.chains = append(spec.chains,
		chainSpec{name: meshProxiedChain, rules: proxied},
		chainSpec{name: meshIncomingChain, rules: incoming},
		chainSpec{name: meshForwardChain, rules: forward},
		chainSpec{name: meshOutgoingChain, rules: outgoing})
}

func (m *Manager) meshForwardRules() []ruleSpec {
	fromPeer := join(payload(netSrc), inSet(meshPeerSet))
	toExposed := join([]expr.Any{
		payloadTo(netDst, 1),
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: secondWord},
		payloadTo(transportDst, secondWord+1),
	}, inSet(exposedSet))
	toPeer := join(ctBits(expr.CtKeySTATUS, ctDNAT), payload(netDst), inSet(blockSet))
	if m.cfg.Overlay != Routes {
		toPeer = join(toPeer, oif(m.overlayLink()+"\x00"))
	}
	return []ruleSpec{
		{text: "from a peer to an exposed port: accept", exprs: join(fromPeer, toExposed, reverseRoute(), accept())},
		{text: "from a peer to any other port: drop", exprs: join(fromPeer, drop())},
		{
			text:  "from an internal network: not forwarded",
			exprs: append(iif(m.internalPrefix()), verdict(expr.VerdictReturn, "")),
		},
		{text: "published, to another node by " + string(m.cfg.Overlay) + ": accept", exprs: join(toPeer, accept())},
	}
}

// meshOutgoingRules apply to packets for other nodes' blocks.
func meshOutgoingRules(own netip.Addr) []ruleSpec {
	return []ruleSpec{
		{text: "published: from " + own.String(), exprs: join(ctBits(expr.CtKeySTATUS, ctDNAT), sourceNAT(own))},
		// These are probes, the ingress and the IPv6 proxy.
		{text: "sent by the host: from " + own.String(), exprs: join(fromLocalAddress(), sourceNAT(own))},
	}
}

func sourceNAT(addr netip.Addr) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: addr.AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, FullyRandom: true},
	}
}

func fromLocalAddress() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)),
	}
}
