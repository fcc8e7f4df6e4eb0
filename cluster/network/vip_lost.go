package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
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
	_, isVIP := l.vips[vip]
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
	for _, l := range links {
		if v, ok := m.parseVeth(l); ok && clients[v.Address] {
			err := inNamespace(m.pin(v.task), false, func(_, _ *os.File) error { return abortSockets(flows.found) })
			if err != nil {
				m.log.Warn("failed to abort connections to a lost node; they end when the task next sends",
					"task", v.task, "error", err)
			}
		}
	}
	return nil
}

// abortSockets aborts those of the connections that belong to the current network namespace.
func abortSockets(connections map[connection]bool) error {
	var errs []error
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} { // Java uses IPv6 sockets for IPv4
		sockets, err := dumpAll(func() ([]*netlink.Socket, error) { return netlink.SocketDiagTCP(family) })
		errs = append(errs, err)
		for _, s := range sockets {
			client, _ := netip.AddrFromSlice(s.ID.Source.To4())
			server, _ := netip.AddrFromSlice(s.ID.Destination.To4())
			c := connection{netip.AddrPortFrom(client, s.ID.SourcePort), netip.AddrPortFrom(server, s.ID.DestinationPort)}
			if connections[c] {
				errs = append(errs, abortSocket(c, s.ID))
			}
		}
	}
	return errors.Join(errs...)
}

// abortSocket sends a struct inet_diag_req_v2. The library's SocketDestroy ignores the kernel's response.
func abortSocket(c connection, id netlink.SocketID) error {
	const allStates = ^uint32(0)
	data := binary.NativeEndian.AppendUint32([]byte{unix.AF_INET, unix.IPPROTO_TCP, 0, 0}, allStates)
	data = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(data, c.client.Port()), c.server.Port())
	data = slices.Concat(data, c.client.Addr().AsSlice(), make([]byte, 12), c.server.Addr().AsSlice(), make([]byte, 12))
	for _, word := range []uint32{id.Interface, id.Cookie[0], id.Cookie[1]} {
		data = binary.NativeEndian.AppendUint32(data, word)
	}
	req := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	req.AddRawData(data)
	if _, err := req.Execute(unix.NETLINK_INET_DIAG, 0); err != nil && !gone(err) {
		return fmt.Errorf("abort the connection to %s: %w", c.server, err)
	}
	return nil
}
