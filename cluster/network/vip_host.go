package network

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file lets the host's own programs use the virtual IPs of some networks.

// HostClient makes the host a client on a network.
type HostClient struct {
	Network string
	// Source is an address of the network that no interface has. Connections to other nodes come from it, so that these
	// apply their rules for the network, and replies return through the overlay.
	Source netip.Addr
	// Direct lists the tasks on other nodes that the host reaches without a virtual IP.
	Direct []netip.Addr
}

const (
	hostVIPChain    = vipChain + "host"
	hostSourceChain = vipChain + "host-source"
)

func (m *Manager) specHostClients(spec *tableSpec) {
	var balance, source []ruleSpec
	toVIP := join(payload(netDst), inSet(vipSet))
	// The proxy marks the connections of public clients, which must not get a private source.
	isUnmarked := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, maskWord(names.PublicClientMark, 0), compare(expr.CmpOpEq, make([]byte, 4)),
	}
	for _, c := range m.balancing.HostClients {
		b, ok := m.networks[c.Network]
		if !ok || !c.Source.Is4() {
			continue
		}
		balance = append(balance, ruleSpec{
			text:  "to a virtual IP of " + b.link + ": mark, its chain",
			exprs: join(toVIP, toVIPChain(&expr.Immediate{Register: 1, Data: ifname(b.link)})),
		})
		for _, peer := range m.peers {
			if part, ok := peer.Subnets[c.Network]; ok {
				source = append(source, ruleSpec{
					text:  fmt.Sprintf("from the host through a virtual IP to %s: from %s", part, c.Source),
					exprs: join(isBalanced(), fromLocalAddress(), prefixMatch(netDst, part), sourceNAT(c.Source)),
				})
			}
		}
		for _, task := range c.Direct {
			source = append(source, ruleSpec{
				text: fmt.Sprintf("from the host to %s: from %s", task, c.Source),
				exprs: join(isUnmarked, fromLocalAddress(), prefixMatch(netDst, netip.PrefixFrom(task, task.BitLen())),
					sourceNAT(c.Source)),
			})
		}
	}
	if len(balance) > 0 {
		balance = append(balance,
			ruleSpec{text: "tcp to another virtual IP: refuse", exprs: join(toVIP, protocol(unix.IPPROTO_TCP), refuse(TCP))},
			ruleSpec{text: "to another virtual IP: refuse", exprs: join(toVIP, refuse(UDP))})
	}
	spec.chains = append(spec.chains, chainSpec{name: hostVIPChain, rules: balance}, chainSpec{name: hostSourceChain, rules: source})
}
