package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file redirects port 53 of the gateways to the keeper, which leaves the host's port 53 to other programs.

// dnsRedirectRules come before the published ports: a gateway's port 53 is the keeper's, whatever a stack publishes.
func dnsRedirectRules() (rules []ruleSpec) {
	for _, p := range []Protocol{UDP, TCP} {
		rules = append(rules, ruleSpec{
			text: fmt.Sprintf("dns of a gateway over %s: to port %d", p, names.ListenPort),
			exprs: join(payload(netDst), inSet(gatewaySet), protocol(p.number()), dport(53), []expr.Any{
				&expr.Immediate{Register: 1, Data: binary.BigEndian.AppendUint16(nil, names.ListenPort)},
				&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegProtoMin: 1},
			}),
		})
	}
	return rules
}

// acceptDNS admits redirected queries in an input chain.
func acceptDNS() ruleSpec {
	return ruleSpec{
		text:  fmt.Sprintf("dns of a gateway on port %d: accept", names.ListenPort),
		exprs: join(payload(netDst), inSet(gatewaySet), dport(names.ListenPort), accept()),
	}
}

// redirectsDNS reports whether the table has the redirect. It is missing after an upgrade or a flush.
func (c *contents) redirectsDNS() bool {
	return slices.Contains(c.chains[publishChain], dnsRedirectRules()[0].text)
}

// directDNSFlows selects UDP flows that reach a gateway's port 53 without the redirect. NAT applies only to new
// flows, so a client that keeps its socket, as nginx does, would never be redirected.
type directDNSFlows []netip.Addr

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (gateways directDNSFlows) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	to, _ := netip.AddrFromSlice(f.Forward.DstIP.To4())
	isDirect := f.Forward.Protocol == unix.IPPROTO_UDP && f.Forward.DstPort == 53 && f.Reverse.SrcPort == 53
	return isDirect && slices.Contains(gateways, to)
}

func (m *Manager) deleteDirectDNSFlows() {
	var gateways directDNSFlows
	for _, b := range m.networks {
		gateways = append(gateways, b.Gateway)
	}
	if len(gateways) == 0 {
		return
	}
	if err := deleteFlows(gateways); err != nil {
		m.log.Warn("tasks that keep a DNS socket open may fail to resolve names until they reopen it", "error", err)
	}
}
