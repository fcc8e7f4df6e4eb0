package network

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file ends the TCP connections that lead through a virtual IP to a lost node. They would otherwise hang until
// TCP gives up, and a client that only waits for a response would never notice.

type connection struct{ client, server netip.AddrPort }

// lostFlows is a conntrack filter that also records the connections that it selects.
type lostFlows struct {
	vips  vipBackends
	lost  []netip.Prefix
	found map[connection]bool
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (l *lostFlows) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	client, _ := netip.AddrFromSlice(f.Forward.SrcIP.To4())
	vip, _ := netip.AddrFromSlice(f.Forward.DstIP.To4())
	backend, _ := netip.AddrFromSlice(f.Reverse.SrcIP.To4())
	_, isVIP := l.vips[vipTraffic{addr: vip}]
	isLost := slices.ContainsFunc(l.lost, func(p netip.Prefix) bool { return p.Contains(backend) })
	if !isVIP || !isLost || f.Forward.Protocol != unix.IPPROTO_TCP {
		return false
	}
	l.found[connection{netip.AddrPortFrom(client, f.Forward.SrcPort), netip.AddrPortFrom(vip, f.Forward.DstPort)}] = true
	return true
}

// resetLostFlows deletes the conntrack entries and aborts the clients' sockets. If the kernel cannot abort a socket,
// the client's next segment is balanced again, and is answered with a reset.
func (m *Manager) resetLostFlows() error {
	flows := &lostFlows{vips: m.balancing.backends(), lost: m.balancing.Lost, found: map[connection]bool{}}
	if err := deleteFlows(flows); err != nil || len(flows.found) == 0 {
		return err
	}
	clients := map[netip.Addr]bool{}
	for c := range flows.found {
		clients[c.client.Addr()] = true
	}
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	const allStates = ^uint32(0)
	isLost := func(s *tcpSocket) bool { return flows.found[connection{s.local, s.peer}] }
	for _, l := range links {
		if v, ok := m.parseVeth(l); ok && clients[v.Address] {
			if err := m.resetSockets(v.task, allStates, isLost); err != nil {
				m.log.Warn("failed to abort connections to a lost node; they end when the task next sends",
					"task", v.task, "error", err)
			}
		}
	}
	return nil
}
