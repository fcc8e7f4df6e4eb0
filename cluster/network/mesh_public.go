package network

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file keeps forwarded clients from passing an allow list of private addresses. A node forwards clients with a
// public address from its public mesh address, which is in no range of RFC 1918. Some libraries, such as Python's,
// count reserved addresses as private too.

// publicMeshRange is reserved (RFC 1112). It has one address for each possible block of the smallest size.
var publicMeshRange = netip.MustParsePrefix("240.0.0.0/6")

// privateClients are the sources that are forwarded from the ordinary mesh address.
var privateClients = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"),
	netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("127.0.0.0/8"),
	sharedRange,
}

// PublicMeshAddr returns the address from which the node with a block forwards public clients. Blocks that do not
// overlap have different ones. It returns the zero Addr unless the block is IPv4.
func PublicMeshAddr(block netip.Prefix) netip.Addr {
	if !block.Addr().Is4() {
		return netip.Addr{}
	}
	return address(number(publicMeshRange.Addr()) | number(block.Addr())>>(32-smallestBlock))
}

// meshAddrs returns the addresses from which the peer forwards connections.
func (p Peer) meshAddrs() []netip.Addr {
	if !p.PublicMesh.IsValid() {
		return []netip.Addr{p.Block.Addr()}
	}
	return []netip.Addr{p.Block.Addr(), p.PublicMesh}
}

// dropCoveredPublicMesh removes each public mesh address that lies in a block, because ranges must not overlap.
func dropCoveredPublicMesh(peers []Peer) {
	for i, p := range peers {
		if slices.ContainsFunc(peers, func(other Peer) bool { return other.Block.Contains(p.PublicMesh) }) {
			peers[i].PublicMesh = netip.Addr{}
		}
	}
}

// publicClientRule translates the source of a published port's public client.
func publicClientRule(public netip.Addr) ruleSpec {
	match := ctBits(expr.CtKeySTATUS, ctDNAT)
	for _, private := range privateClients {
		match = join(match, payload(netSrc), []expr.Any{
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: ipNet(private).Mask, Xor: make([]byte, 4)},
			compare(expr.CmpOpNeq, private.Addr().AsSlice()),
		})
	}
	return ruleSpec{text: "published, public client: from " + public.String(), exprs: join(match, sourceNAT(public))}
}

// publicProxyRules translate the connections that the IPv6 proxy opens for public clients, to tasks on any node.
func (m *Manager) publicProxyRules(public netip.Addr) []ruleSpec {
	isMarked := join([]expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, names.PublicClientMark)),
	}, fromLocalAddress())
	return []ruleSpec{{
		text:  "public IPv6 client, to a network: from " + public.String(),
		exprs: join(isMarked, oif(m.bridgePrefix()), sourceNAT(public)),
	}, {
		text:  "public IPv6 client, to another node: from " + public.String(),
		exprs: join(isMarked, payload(netDst), inSet(blockSet), sourceNAT(public)),
	}}
}
