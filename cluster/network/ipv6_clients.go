package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// This file lets a task see the address of an IPv6 client. The keeper's proxy still accepts the client, so the host's
// input rules decide, and connects to the task from the client's address. A routing rule returns the replies to it.

const (
	replyMark     = names.ClientSourceMark + 1 // of the packets that go back to the proxy
	replyTable    = 7454                       // the routing table that delivers them
	replyPriority = 90                         // of the rule, before those of VPNs
)

// replyChains mark the replies to the proxy, after the reverse-path filters of other firewalls.
func (m *Manager) replyChains() []chainSpec {
	mark := func(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }
	isOfProxy := compare(expr.CmpOpEq, mark(names.ClientSourceMark))
	last := func(at *nftables.ChainHook) *nftables.Chain {
		return &nftables.Chain{Type: nftables.ChainTypeFilter, Hooknum: at, Priority: nftables.ChainPriorityRef(400)}
	}
	return []chainSpec{
		{name: "proxy-requests", base: last(nftables.ChainHookOutput), rules: []ruleSpec{{
			text: "from the proxy, as its client: mark the connection",
			exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, isOfProxy,
				&expr.Immediate{Register: 1, Data: mark(names.ClientSourceMark)},
				&expr.Ct{Key: expr.CtKeyMARK, Register: 1, SourceRegister: true},
			},
		}}},
		{name: "proxy-replies", base: last(nftables.ChainHookPrerouting), rules: []ruleSpec{{
			text: "reply to the proxy: deliver it here",
			exprs: join(iif(m.bridgePrefix()), isReply(), []expr.Any{
				&expr.Ct{Key: expr.CtKeyMARK, Register: 1}, isOfProxy,
				&expr.Immediate{Register: 1, Data: mark(replyMark)},
				&expr.Meta{Key: expr.MetaKeyMARK, Register: 1, SourceRegister: true},
			}),
		}}},
	}
}

// replyRouting returns the rule and the route for marked replies. systemd-networkd would delete them with another protocol.
func replyRouting() (*netlink.Rule, *netlink.Route) {
	const loopbackIndex = 1
	rule := netlink.NewRule()
	rule.Family = netlink.FAMILY_V6
	rule.Mark = replyMark
	rule.Table = replyTable
	rule.Priority = replyPriority
	rule.Protocol = unix.RTPROT_KERNEL
	return rule, &netlink.Route{
		Dst: ipNet6(netip.PrefixFrom(netip.IPv6Unspecified(), 0)), LinkIndex: loopbackIndex,
		Type: unix.RTN_LOCAL, Table: replyTable, Protocol: unix.RTPROT_KERNEL,
	}
}

// routeReplies adds the rule and the route once a task needs them. If that fails, the proxy connects over IPv4.
func (m *Manager) routeReplies() {
	s := &m.ipv6
	if len(s.Listeners) == 0 {
		return
	}
	rule, route := replyRouting()
	err := netlink.RouteAdd(route)
	if err == nil || errors.Is(err, unix.EEXIST) {
		err = netlink.RuleAdd(rule)
	}
	hasFailed := err != nil && !errors.Is(err, unix.EEXIST)
	if hasFailed && !s.losesReplies {
		m.log.Warn("tasks do not see the addresses of IPv6 clients, because the kernel refuses a routing rule", "error", err)
	}
	s.losesReplies = hasFailed
}

func deleteReplyRouting() {
	rule, route := replyRouting()
	_ = netlink.RuleDel(rule) // most nodes have neither
	_ = netlink.RouteDel(route)
}

// addListeners gives each port the IPv6 addresses of its local backends that listen there.
func (s *ipv6State) addListeners(ports []names.Port) []names.Port {
	if s.losesReplies || len(s.Listeners) == 0 {
		return ports
	}
	addresses := s.answers()
	for i, p := range ports {
		for _, backend := range p.Backends {
			addr, hasIPv6 := addresses[backend.Addr()]
			if !hasIPv6 || !slices.Contains(s.Listeners[backend.Addr()], fmt.Sprintf("%d/%s", backend.Port(), p.Protocol)) {
				continue
			}
			if ports[i].IPv6 == nil {
				ports[i].IPv6 = map[netip.Addr]netip.Addr{}
			}
			ports[i].IPv6[backend.Addr()] = addr
		}
	}
	return ports
}
