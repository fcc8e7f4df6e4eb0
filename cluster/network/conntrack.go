package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Established counts the open TCP connections to a task through published ports or the keeper's proxy, according to
// conntrack. ports are the task's own ports; none means all. To drain a task, poll until the count is 0 or its grace
// period ends.
func (m *Manager) Established(ctx context.Context, backend netip.Addr, ports ...uint16) (int, error) {
	if err := ctx.Err(); err != nil {
		return 0, fmt.Errorf("count connections to %s: %w", backend, err)
	}
	flows, err := flowsTo(backend)
	if err != nil {
		return 0, fmt.Errorf("count connections to %s: %w", backend, err)
	}
	n := 0
	for _, f := range flows {
		if f.proto == unix.IPPROTO_TCP && f.src == backend && liveState(f.state) && (len(ports) == 0 || slices.Contains(ports, f.port)) {
			n++
		}
	}
	return n, nil
}

// Flow is a current or recently closed connection to a task.
type Flow struct {
	Client netip.AddrPort
	Open   bool // it is a TCP connection that may still carry data
}

// Flows lists the connections to the addresses, whether direct, published or through a virtual IP.
func (m *Manager) Flows(ctx context.Context, addrs ...netip.Addr) ([]Flow, error) {
	var out []Flow
	for _, addr := range addrs {
		flows, err := flowsTo(addr)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, fmt.Errorf("list connections to %s: %w", addr, err)
		}
		for _, f := range flows {
			if f.src == addr {
				out = append(out, Flow{Client: f.client, Open: f.proto == unix.IPPROTO_TCP && liveState(f.state)})
			}
		}
	}
	return out, nil
}

// liveState reports whether a TCP connection may still carry data. The values are from the kernel's enum tcp_conntrack:
// SYN_SENT 1, SYN_RECV 2, ESTABLISHED 3, FIN_WAIT 4 and CLOSE_WAIT 5. LAST_ACK, TIME_WAIT and CLOSE follow them.
func liveState(state uint8) bool { return state >= 1 && state <= 5 }

// flow is part of a conntrack entry. src and port are the source of the reply tuple, which is the backend after DNAT.
type flow struct {
	src    netip.Addr
	port   uint16
	client netip.AddrPort
	proto  uint8
	state  uint8 // of TCP
}

// Conntrack netlink attributes from nfnetlink_conntrack.h that the netlink library lacks. A filter has flags for each
// tuple, which select the fields to compare.
const (
	ctaFilter           = 25
	ctaFilterOrigFlags  = 1
	ctaFilterReplyFlags = 2
	ctaFilterSrcAddress = 1
	ctaStatusMask       = 26
	statusSeenReply     = 2
)

// flowsTo lists the conntrack entries whose reply source is src. Kernels before 5.8 ignore the filter and dump the
// whole table, so callers must check flow.src.
func flowsTo(src netip.Addr) ([]flow, error) {
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, nil)
	ip := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	ip.AddChild(nl.NewRtAttr(nl.CTA_IP_V4_SRC, src.AsSlice()))
	tuple.AddChild(ip)
	filter := nl.NewRtAttr(unix.NLA_F_NESTED|ctaFilter, nil)
	filter.AddChild(nl.NewRtAttr(ctaFilterOrigFlags, binary.NativeEndian.AppendUint32(nil, 0)))
	filter.AddChild(nl.NewRtAttr(ctaFilterReplyFlags, binary.NativeEndian.AppendUint32(nil, ctaFilterSrcAddress)))
	return dumpFlows(tuple, filter)
}

// unansweredFlows lists the conntrack entries that have seen no reply. Kernels before 5.15 add all others.
func unansweredFlows() ([]flow, error) {
	return dumpFlows(nl.NewRtAttr(nl.CTA_STATUS, nl.BEUint32Attr(0)), nl.NewRtAttr(ctaStatusMask, nl.BEUint32Attr(statusSeenReply)))
}

func dumpFlows(filters ...*nl.RtAttr) ([]flow, error) {
	msgs, err := askConntrack(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, unix.AF_INET, filters...)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	var out []flow
	for _, msg := range msgs {
		if f, ok := parseFlow(msg); ok {
			out = append(out, f)
		}
	}
	return out, nil
}

func askConntrack(operation, flags int, family uint8, attrs ...*nl.RtAttr) ([][]byte, error) {
	req := nl.NewNetlinkRequest(int(netlink.ConntrackTable)<<8|operation, flags)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	for _, attr := range attrs {
		req.AddData(attr)
	}
	return req.Execute(unix.NETLINK_NETFILTER, 0)
}

// parseFlow reads a conntrack message, from the four bytes of the netfilter header on.
func parseFlow(msg []byte) (flow, bool) {
	if len(msg) < 4 {
		return flow{}, false
	}
	var f flow
	top := attributes(msg[4:])
	reply := attributes(top[nl.CTA_TUPLE_REPLY])
	ip, proto := attributes(reply[nl.CTA_TUPLE_IP]), attributes(reply[nl.CTA_TUPLE_PROTO])
	src, ok := netip.AddrFromSlice(ip[nl.CTA_IP_V4_SRC])
	if !ok || len(proto[nl.CTA_PROTO_NUM]) != 1 {
		return flow{}, false
	}
	f.src, f.proto = src, proto[nl.CTA_PROTO_NUM][0]
	if p := proto[nl.CTA_PROTO_SRC_PORT]; len(p) == 2 {
		f.port = binary.BigEndian.Uint16(p)
	}
	if p := proto[nl.CTA_PROTO_DST_PORT]; len(p) == 2 {
		client, _ := netip.AddrFromSlice(ip[nl.CTA_IP_V4_DST])
		f.client = netip.AddrPortFrom(client, binary.BigEndian.Uint16(p))
	}
	tcp := attributes(attributes(top[nl.CTA_PROTOINFO])[nl.CTA_PROTOINFO_TCP])
	if s := tcp[nl.CTA_PROTOINFO_TCP_STATE]; len(s) == 1 {
		f.state = s[0]
	}
	return f, true
}

// attributes splits netlink attributes by type. It stops at the first malformed one.
func attributes(b []byte) map[uint16][]byte {
	out := map[uint16][]byte{}
	for len(b) >= 4 {
		size, typ := int(binary.NativeEndian.Uint16(b)), binary.NativeEndian.Uint16(b[2:])&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER)
		if size < 4 || size > len(b) {
			break
		}
		out[typ] = b[4:size]
		b = b[min(len(b), (size+3)&^3):]
	}
	return out
}

// deleteStaleFlows deletes the conntrack entries that would bypass a change of the published ports.
//
// A client that repeats a datagram or a SYN keeps its entry, and with it a removed backend. An entry from before a port was
// published prevents DNAT of its packets. Established TCP entries are kept, so that connections to a program on the
// host survive.
func (m *Manager) deleteStaleFlows(before, after []Service) error {
	f := &staleFlows{gone: map[target]bool{}, published: map[Port]bool{}}
	for _, e := range entries(before) {
		for _, b := range e.backends {
			if e.Protocol != SCTP {
				f.gone[target{e.Protocol.number(), netip.AddrPortFrom(b, e.Target)}] = true
			}
		}
	}
	had := map[Port]bool{}
	for _, e := range entries(before) {
		had[Port{HostIP: e.HostIP, HostPort: e.HostPort, Protocol: e.Protocol}] = true
	}
	for _, e := range entries(after) {
		for _, b := range e.backends {
			delete(f.gone, target{e.Protocol.number(), netip.AddrPortFrom(b, e.Target)})
		}
		if p := (Port{HostIP: e.HostIP, HostPort: e.HostPort, Protocol: e.Protocol}); !had[p] {
			f.published[p] = true
		}
	}
	if len(f.published) == 0 && !f.mayMatchGone() {
		return nil
	}
	return deleteFlows(f)
}

// mayMatchGone reports whether a removed backend may have an entry to delete. Deleting reads the whole table, which is
// large on a busy node, and few TCP backends have an unanswered SYN.
func (s *staleFlows) mayMatchGone() bool {
	for t := range s.gone {
		if t.proto != unix.IPPROTO_TCP {
			return true
		}
	}
	if len(s.gone) == 0 {
		return false
	}
	flows, err := unansweredFlows()
	return err != nil || slices.ContainsFunc(flows, func(f flow) bool {
		return f.state == nl.TCP_CONNTRACK_SYN_SENT && s.gone[target{f.proto, netip.AddrPortFrom(f.src, f.port)}]
	})
}

func deleteFlows(f netlink.CustomConntrackFilter) error {
	_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, f)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("delete stale conntrack entries: %w", err)
	}
	return nil
}

// canMove reports whether the next packet of a flow may go to another backend: it is no TCP connection, or only a SYN.
func canMove(f *netlink.ConntrackFlow) bool {
	tcp, hasState := f.ProtoInfo.(*netlink.ProtoInfoTCP)
	return f.Forward.Protocol != unix.IPPROTO_TCP || hasState && tcp.State == nl.TCP_CONNTRACK_SYN_SENT
}

type target struct {
	proto uint8
	at    netip.AddrPort
}

// staleFlows is a netlink.CustomConntrackFilter.
type staleFlows struct {
	gone      map[target]bool // backends that no port leads to any more
	published map[Port]bool   // new ports, without Target
}

// MatchConntrackFlow reports whether to delete an entry.
func (s *staleFlows) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	src, ok1 := netip.AddrFromSlice(f.Reverse.SrcIP.To4())
	dst, ok2 := netip.AddrFromSlice(f.Forward.DstIP.To4())
	if !ok1 || !ok2 {
		return false
	}
	proto := f.Forward.Protocol
	if s.gone[target{proto, netip.AddrPortFrom(src, f.Reverse.SrcPort)}] {
		return canMove(f)
	}
	// The peer of a flow that a backend has opened from its port would keep reaching that backend.
	if sender, _ := netip.AddrFromSlice(f.Forward.SrcIP.To4()); s.gone[target{proto, netip.AddrPortFrom(sender, f.Forward.SrcPort)}] {
		return proto == unix.IPPROTO_UDP
	}
	if src != dst || f.Reverse.SrcPort != f.Forward.DstPort {
		return false // already translated by NAT
	}
	var name Protocol
	switch proto {
	case unix.IPPROTO_UDP:
		name = UDP
	case unix.IPPROTO_SCTP:
		name = SCTP
	case unix.IPPROTO_TCP:
		name = TCP
		if tcp, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP); ok && tcp.State == 3 { // ESTABLISHED
			return false
		}
	}
	p := Port{HostPort: f.Forward.DstPort, Protocol: name}
	if s.published[p] {
		return true
	}
	p.HostIP = dst
	return s.published[p]
}
