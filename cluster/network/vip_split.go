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

// Translation leads from a port of a virtual IP to a port of its backends. Several translations of one port share
// its connections by their number of backends. One without ports takes all that the earlier ones of its protocol leave.
type Translation struct {
	Protocol     Protocol
	Port, Target uint16
	Backends     []netip.Addr // not empty
}

const fullWeight = 100

var proxyAddr = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// chains returns the chain with the given name, followed by those that it jumps to. Their names sort after it, so they
// are deleted after the rules that refer to them.
func (vip VirtualIP) chains(name string, proxyPort uint16) []chainSpec {
	rules := vip.proxyRules(proxyPort)
	var more []chainSpec
	for i, t := range vip.Translated {
		own := fmt.Sprintf("%s-%s%d", name, t.Protocol, t.Port)
		rule := ruleSpec{
			text:  fmt.Sprintf("%s port %d: its chain", t.Protocol, t.Port),
			exprs: join(protocol(t.Protocol.number()), dport(t.Port)),
		}
		suffix, translate := fmt.Sprintf(", port %d", t.Target), []expr.Any{
			&expr.Immediate{Register: 2, Data: binary.BigEndian.AppendUint16(nil, t.Target)},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
		}
		if t.Port == 0 {
			rule.exprs, suffix, translate = protocol(t.Protocol.number()), "", keepPort()
		}
		if share, total := len(t.Backends), countBackends(vip.Translated[i:], t); share < total {
			own += fmt.Sprintf("-%d", t.Target)
			rule.text += fmt.Sprintf(" to port %d, for %d of %d connections", t.Target, share, total)
			isInShare := compare(expr.CmpOpLt, binary.BigEndian.AppendUint32(nil, uint32(share)))
			rule.exprs = join(rule.exprs, nextTurn(total), []expr.Any{isInShare})
		}
		rule.exprs = append(rule.exprs, verdict(expr.VerdictGoto, own))
		rules = append(rules, rule)
		more = append(more, vip.split(own, nil, t.Backends, suffix, translate)...)
	}
	if len(vip.Backends) == 0 {
		rules = append(rules, ruleSpec{text: "tcp: refuse", exprs: join(protocol(unix.IPPROTO_TCP), refuse(TCP))},
			ruleSpec{text: "refuse", exprs: refuse(UDP)})
		return append([]chainSpec{{name: name, rules: rules}}, more...)
	}
	return append(vip.split(name, rules, vip.Backends, "", keepPort()), more...)
}

func keepPort() []expr.Any {
	return []expr.Any{&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}}
}

// countBackends adds up the backends of the translations that have the port of t.
func countBackends(all []Translation, t Translation) (total int) {
	for _, other := range all {
		if other.Port == t.Port && other.Protocol == t.Protocol {
			total += len(other.Backends)
		}
	}
	return total
}

// split returns a chain that balances over backends after the given rules, and that of the canary if there is one.
func (vip VirtualIP) split(
	name string, rules []ruleSpec, backends []netip.Addr, suffix string, translate []expr.Any,
) []chainSpec {
	var stable, tried []netip.Addr
	for _, a := range backends {
		if slices.Contains(vip.Canary, a) {
			tried = append(tried, a)
		} else {
			stable = append(stable, a)
		}
	}
	if vip.Weight <= 0 || len(tried) == 0 || len(stable) == 0 {
		return []chainSpec{{name: name, rules: append(rules, balanceRules(backends, suffix, translate)...)}}
	}
	canary := name + "-canary"
	rules = append(rules, ruleSpec{
		text:   fmt.Sprintf("%d of %d connections: canary", vip.Weight, fullWeight),
		weight: vip.Weight,
		exprs:  append(nextTurn(fullWeight), &expr.Lookup{SourceRegister: 1}, verdict(expr.VerdictGoto, canary)),
	})
	return []chainSpec{
		{name: name, rules: append(rules, balanceRules(stable, suffix, translate)...)},
		{name: canary, rules: balanceRules(tried, suffix, translate)},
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
			for _, addr := range p.meshAddrs() {
				routes[id] = append(routes[id], netip.PrefixFrom(addr, addr.BitLen()))
			}
		}
	}
}
