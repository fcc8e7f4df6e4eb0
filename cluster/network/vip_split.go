package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file splits the connections of a virtual IP between the proxy, the canary and the rest.

// ProxiedPort is a TCP port of a virtual IP that is redirected to the node's proxy for some local tasks.
type ProxiedPort struct {
	Port    uint16
	Clients []netip.Addr
}

const fullWeight = 100

var proxyAddr = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// chains returns the chain with the given name, followed by that of the canary if there is one.
func (vip VirtualIP) chains(name string, proxyPort uint16) []chainSpec {
	translate := []expr.Any{&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}}
	rules := vip.proxyRules(proxyPort)
	stable := slices.DeleteFunc(slices.Clone(vip.Backends), func(a netip.Addr) bool {
		return slices.Contains(vip.Canary, a)
	})
	if vip.Weight <= 0 || len(vip.Canary) == 0 || len(stable) == 0 {
		return []chainSpec{{name: name, rules: append(rules, balanceRules(vip.Backends, "", translate)...)}}
	}
	canary := name + "-canary" // sorts after name, so it is deleted after the rule that jumps to it
	rules = append(rules, ruleSpec{
		text:   fmt.Sprintf("%d of %d connections: canary", vip.Weight, fullWeight),
		weight: vip.Weight,
		exprs:  append(nextTurn(fullWeight), &expr.Lookup{SourceRegister: 1}, verdict(expr.VerdictGoto, canary)),
	})
	return []chainSpec{
		{name: name, rules: append(rules, balanceRules(stable, "", translate)...)},
		{name: canary, rules: balanceRules(vip.Canary, "", translate)},
	}
}

// weightSet is an anonymous set of that many numbers below fullWeight. They are evenly spaced, so
// the canary gets no bursts.
func weightSet(table *nftables.Table, weight int) (*nftables.Set, []nftables.SetElement) {
	var elements []nftables.SetElement
	for turn := range fullWeight {
		if (turn+1)*weight/fullWeight > turn*weight/fullWeight {
			elements = append(elements, nftables.SetElement{Key: binary.BigEndian.AppendUint32(nil, uint32(turn))})
		}
	}
	return &nftables.Set{Table: table, Anonymous: true, Constant: true, KeyType: nftables.TypeInteger}, elements
}

func (vip VirtualIP) proxyRules(proxyPort uint16) (rules []ruleSpec) {
	if proxyPort == 0 {
		return nil
	}
	toProxy := []expr.Any{
		&expr.Immediate{Register: 1, Data: proxyAddr.AsSlice()},
		&expr.Immediate{Register: 2, Data: binary.BigEndian.AppendUint16(nil, proxyPort)},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
	}
	for _, p := range vip.Proxied {
		for _, client := range p.Clients {
			rules = append(rules, ruleSpec{
				text:  fmt.Sprintf("from %s to port %d: proxy on port %d", client, p.Port, proxyPort),
				exprs: join(isAddress(netSrc, client), protocol(unix.IPPROTO_TCP), dport(p.Port), toProxy),
			})
		}
	}
	return rules
}

func isAddress(f field, addr netip.Addr) []expr.Any {
	return append(payload(f), compare(expr.CmpOpEq, addr.AsSlice()))
}

// acceptProxied admits the connections that proxyRules redirected.
func acceptProxied() ruleSpec {
	return ruleSpec{
		text:  "redirected to the proxy: accept",
		exprs: join(isAddress(netDst, proxyAddr), ctBits(expr.CtKeySTATUS, ctDNAT), accept()),
	}
}

// addMeshRoutes lets exposed tasks on internal networks, which have no default route, reply to the
// proxies of other nodes.
func (m *Manager) addMeshRoutes(routes map[string][]netip.Prefix) {
	for id, b := range m.networks {
		isOnNetwork := func(s Service) bool { return slices.ContainsFunc(s.Backends, b.Subnet.Contains) }
		if !slices.ContainsFunc(m.balancing.Exposed, isOnNetwork) || !b.Internal {
			continue
		}
		for _, p := range m.peers {
			routes[id] = append(routes[id], netip.PrefixFrom(p.Block.Addr(), 32))
		}
	}
}
