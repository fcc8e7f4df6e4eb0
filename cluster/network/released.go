package network

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// This file ends the UDP and SCTP flows of a task that is gone. A peer that keeps sending would keep their conntrack entries,
// and never reach another task. Those of TCP must still translate the last segments.

// From nfnetlink_conntrack.h and nf_conntrack_netlink.c.
const (
	ctaFilterProtocol = 1 << 3
	ctaNATSource      = 6
	ctaNATMinAddress  = 1
	ctaNATPorts       = 3
	ctaNATMinPort     = 1
)

// tuple is one direction of a conntrack entry.
type tuple struct {
	protocol uint8
	from, to netip.AddrPort
}

func parseTuple(data []byte) (t tuple) {
	parts := attributes(data)
	ip, ports := attributes(parts[nl.CTA_TUPLE_IP]), attributes(parts[nl.CTA_TUPLE_PROTO])
	end := func(v4, v6, port uint16) netip.AddrPort {
		addr, _ := netip.AddrFromSlice(slices.Concat(ip[v4], ip[v6]))
		return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(slices.Concat(ports[port], []byte{0, 0})))
	}
	return tuple{
		protocol: slices.Concat(ports[nl.CTA_PROTO_NUM], []byte{0})[0],
		from:     end(nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT),
		to:       end(nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST, nl.CTA_PROTO_DST_PORT),
	}
}

// attribute encodes an IPv4 tuple.
func (t tuple) attribute(direction int) *nl.RtAttr {
	attr := nl.NewRtAttr(unix.NLA_F_NESTED|direction, nil)
	ip, ports := attr.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil), attr.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ip.AddRtAttr(nl.CTA_IP_V4_SRC, t.from.Addr().AsSlice())
	ip.AddRtAttr(nl.CTA_IP_V4_DST, t.to.Addr().AsSlice())
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{t.protocol})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(t.from.Port()))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(t.to.Port()))
	return attr
}

// addressesOf returns the addresses of a task that is still attached. The caller holds the lock.
func (m *Manager) addressesOf(task string) (addrs []netip.Addr) {
	for _, name := range m.veths[task] {
		if l, err := queryLink(name); err == nil {
			v, _ := m.parseVeth(l)
			addrs = append(addrs, v.Address)
		}
	}
	for _, i := range m.ipv6.wired[task] {
		addrs = append(addrs, i.Address.Addr())
	}
	return addrs
}

// HandOverFlows lets a successor take over the UDP flows that a stopped task has opened to the outside. heirs maps the
// IPv4 addresses of the one to those of the other. A flow keeps its outer port, to which its peer sends.
func (m *Manager) HandOverFlows(heirs map[netip.Addr]netip.Addr) error {
	return visitFlows(unix.AF_INET, UDP, func(entry map[uint16][]byte, sent, reply tuple) error {
		heir, isInherited := heirs[sent.from.Addr()]
		isMasqueraded := reply.from == sent.to && reply.to != sent.from
		if isLookup := sent.to.Port() == 53; !isInherited || !isMasqueraded || isLookup {
			return nil
		}
		if err := deleteEntry(unix.AF_INET, entry); err != nil {
			return err
		}
		sent.from = netip.AddrPortFrom(heir, sent.from.Port())
		nat := nl.NewRtAttr(unix.NLA_F_NESTED|ctaNATSource, nil)
		nat.AddRtAttr(ctaNATMinAddress, reply.to.Addr().AsSlice())
		nat.AddRtAttr(unix.NLA_F_NESTED|ctaNATPorts, nil).AddRtAttr(ctaNATMinPort, nl.BEUint16Attr(reply.to.Port()))
		_, err := askConntrack(nl.IPCTNL_MSG_CT_NEW, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK, unix.AF_INET,
			sent.attribute(nl.CTA_TUPLE_ORIG), tuple{sent.protocol, sent.to, sent.from}.attribute(nl.CTA_TUPLE_REPLY),
			nat, nl.NewRtAttr(nl.CTA_TIMEOUT, entry[nl.CTA_TIMEOUT]))
		if errors.Is(err, unix.EEXIST) { // the successor or the peer was faster
			return nil
		}
		return err
	})
}

// deleteFlowsOf deletes the UDP and SCTP entries that some addresses take part in.
func deleteFlowsOf(addrs []netip.Addr) (err error) {
	for family, isOfFamily := range map[uint8]func(netip.Addr) bool{unix.AF_INET: netip.Addr.Is4, unix.AF_INET6: netip.Addr.Is6} {
		remove := func(entry map[uint16][]byte, sent, reply tuple) error {
			if slices.Contains(addrs, sent.from.Addr()) || slices.Contains(addrs, reply.from.Addr()) {
				return deleteEntry(family, entry)
			}
			return nil
		}
		if !slices.ContainsFunc(addrs, isOfFamily) {
			continue
		}
		for _, p := range []Protocol{UDP, SCTP} {
			failure := visitFlows(family, p, remove)
			err = cmp.Or(err, failure)
		}
	}
	return err
}

func deleteEntry(family uint8, entry map[uint16][]byte) error {
	sent := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_ORIG, entry[nl.CTA_TUPLE_ORIG])
	if _, err := askConntrack(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, family, sent); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// visitFlows calls visit with the attributes and the tuples of each entry of a protocol. Kernels before 5.8 list all.
func visitFlows(family uint8, p Protocol, visit func(entry map[uint16][]byte, sent, reply tuple) error) error {
	selected := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_ORIG, nil)
	selected.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil).AddRtAttr(nl.CTA_PROTO_NUM, []byte{p.number()})
	filter := nl.NewRtAttr(unix.NLA_F_NESTED|ctaFilter, nil)
	filter.AddRtAttr(ctaFilterOrigFlags, binary.NativeEndian.AppendUint32(nil, ctaFilterProtocol))
	messages, err := askConntrack(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, family, selected, filter)
	if errors.Is(err, netlink.ErrDumpInterrupted) {
		err = nil
	}
	for _, message := range messages {
		entry := attributes(message[min(len(message), nl.SizeofNfgenmsg):])
		if sent := parseTuple(entry[nl.CTA_TUPLE_ORIG]); sent.protocol == p.number() {
			failure := visit(entry, sent, parseTuple(entry[nl.CTA_TUPLE_REPLY])) // the other entries are still visited
			err = cmp.Or(err, failure)
		}
	}
	return err
}
