package network

import (
	"cmp"
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file finds out whether anything has sent data to a task: a client, or a server that the task has called.

const (
	contactTable = "contact"
	// checkTTL marks the packets of the agent's own checks. No system starts with it, and a packet that starts with
	// 255 would have to pass over 60 routers.
	checkTTL = 193
	tcpPush  = 0x08
)

// DialCheck connects to a task of this node for a check, which [Manager.ContactOf] ignores.
func DialCheck(ctx context.Context, protocol, address string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TTL, checkTTL) // otherwise it counts as a client
		})
	}}
	return dialer.DialContext(ctx, protocol, address)
}

// withTables calls f with a connection to the packet filter of a task.
func (m *Manager) withTables(task string, f func(*nftables.Conn) error) error {
	ns, err := os.Open(m.pin(task))
	if err != nil {
		return err
	}
	defer ns.Close()
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return err
	}
	return f(conn)
}

func taskChain(table string, hook *nftables.ChainHook) *nftables.Chain {
	return &nftables.Chain{
		Table: &nftables.Table{Name: table, Family: nftables.TableFamilyINet}, Type: nftables.ChainTypeFilter,
		Name: map[bool]string{true: "input", false: "output"}[hook == nftables.ChainHookInput], Hooknum: hook,
		Priority: nftables.ChainPriorityFilter,
	}
}

// dropTable deletes a table, whether or not it exists.
func dropTable(conn *nftables.Conn, table *nftables.Table) {
	conn.AddTable(table)
	conn.DelTable(table)
}

func addTaskRule(conn *nftables.Conn, chain *nftables.Chain, exprs ...[]expr.Any) {
	conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: slices.Concat(exprs...)})
}

func matchMeta(key expr.MetaKey, op expr.CmpOp, value byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, compare(op, []byte{value})}
}

func matchProtocol(number byte) []expr.Any {
	return matchMeta(expr.MetaKeyL4PROTO, expr.CmpOpEq, number)
}

func loadHeader(base expr.PayloadBase, offset, length uint32) expr.Any {
	return &expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: length}
}

// matchIPv4 matches some bytes of the IPv4 header.
func matchIPv4(offset uint32, value ...byte) []expr.Any {
	return append(matchMeta(expr.MetaKeyNFPROTO, expr.CmpOpEq, unix.NFPROTO_IPV4),
		loadHeader(expr.PayloadBaseNetworkHeader, offset, uint32(len(value))), compare(expr.CmpOpEq, value))
}

// matchFlags matches the TCP segments that have exactly some of the flags in a mask.
func matchFlags(mask, flags byte) []expr.Any {
	return append(matchProtocol(unix.IPPROTO_TCP), loadHeader(expr.PayloadBaseTransportHeader, offsetFlags, 1),
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{mask}, Xor: []byte{0}}, compare(expr.CmpOpEq, []byte{flags}))
}

// Offsets in the IPv4 header.
const (
	offsetTTL         = 8
	offsetSource      = 12
	offsetDestination = 16
)

// Offsets in the TCP header. Those of the ports hold for UDP and SCTP too.
const (
	offsetSourcePort      = 0
	offsetDestinationPort = 2
	offsetSequence        = 4
	offsetFlags           = 13
)

// Contact says with what a task has exchanged data.
type Contact struct {
	Members bool // the other tasks of its unit
	Others  bool
	// Servers is set if one of them has sent data on a connection that the task had opened.
	Servers bool
	// Databases is set if one of the others has done so from the port of PostgreSQL, MySQL or MongoDB.
	Databases bool
}

// databasePorts leave out Redis, whose data a new version seldom migrates.
var databasePorts = []uint16{5432, 3306, 27017}

// WatchUnit begins to count the packets that bring data to a task, which forms a unit with those at some addresses.
// What a database sends counts too, because it may acknowledge a write that it had received before. The counts begin at
// zero, and outlast restarts of the task and of the agent, but not of the machine.
func (m *Manager) WatchUnit(task string, members []netip.Addr, isDatabase bool) error {
	return m.watchUnit(task, members, isDatabase, [][]expr.Any{iif("lo\x00")})
}

// WatchJoined is [Manager.WatchUnit] for containers that are about to start in a running task. It leaves out the ports that
// are open now, which are those of their neighbors. These may be clients too, so the rest of loopback counts.
func (m *Manager) WatchJoined(task string, members []netip.Addr) error {
	var ignored [][]expr.Any
	for _, p := range []Protocol{TCP, UDP} {
		listeners, err := listenersIn(m.pin(task), p)
		if err != nil {
			return err
		}
		for _, l := range listeners[:min(len(listeners), maxNeighborPorts)] {
			isPort := func(offset uint32) []expr.Any {
				port := binary.BigEndian.AppendUint16(nil, l.Addr.Port())
				return append(matchProtocol(p.number()), loadHeader(expr.PayloadBaseTransportHeader, offset, 2), compare(expr.CmpOpEq, port))
			}
			ignored = append(ignored, isPort(offsetDestinationPort), join(iif("lo\x00"), isPort(offsetSourcePort)))
		}
	}
	return m.watchUnit(task, members, false, ignored)
}

// maxNeighborPorts keeps the rules within one netlink batch.
const maxNeighborPorts = 50

func (m *Manager) watchUnit(task string, members []netip.Addr, isDatabase bool, unwatched [][]expr.Any) error {
	return m.withTables(task, func(conn *nftables.Conn) error {
		input := taskChain(contactTable, nftables.ChainHookInput)
		dropTable(conn, input.Table)
		conn.AddTable(input.Table)
		count, leave := []expr.Any{&expr.Counter{}}, []expr.Any{verdict(expr.VerdictReturn, "")}
		fill := func(chain *nftables.Chain, peerOffset, portOffset uint32, ignored ...[]expr.Any) {
			conn.AddChain(chain)
			for _, match := range append(ignored, matchProtocol(unix.IPPROTO_ICMP), matchProtocol(unix.IPPROTO_ICMPV6),
				matchFlags(tcpPush, 0), // handshakes; the last segment of each write has PSH (RFC 9293, 3.9.1.2)
				append(matchProtocol(unix.IPPROTO_UDP), // name servers
					loadHeader(expr.PayloadBaseTransportHeader, portOffset, 2), compare(expr.CmpOpEq, []byte{0, 53}))) {
				addTaskRule(conn, chain, match, leave)
			}
			if !isDatabase {
				addTaskRule(conn, chain, []expr.Any{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1}, compare(expr.CmpOpEq, []byte{ctReplyDirection})}, count)
			}
			for _, addr := range members {
				if addr.Is4() {
					addTaskRule(conn, chain, matchIPv4(peerOffset, addr.AsSlice()...), count, leave)
				}
			}
			for i := 0; i < len(databasePorts) && !isDatabase; i++ {
				port := binary.BigEndian.AppendUint16(nil, databasePorts[i])
				isFromPort := []expr.Any{loadHeader(expr.PayloadBaseTransportHeader, offsetSourcePort, 2), compare(expr.CmpOpEq, port)}
				addTaskRule(conn, chain, isFromPort, matchProtocol(unix.IPPROTO_TCP), count)
			}
			addTaskRule(conn, chain, count)
		}
		isBroadcast := matchMeta(expr.MetaKeyPKTTYPE, expr.CmpOpNeq, unix.PACKET_HOST)
		fill(input, offsetSource, 0, append(slices.Clip(unwatched), isBroadcast, matchIPv4(offsetTTL, checkTTL))...)
		if isDatabase {
			fill(taskChain(contactTable, nftables.ChainHookOutput), offsetDestination, 2, oif("lo\x00"), matchProtocol(unix.IPPROTO_IGMP))
		}
		return conn.Flush()
	})
}

// EndWatch removes the counts of a task.
func (m *Manager) EndWatch(task string) error {
	return m.withTables(task, func(conn *nftables.Conn) error {
		dropTable(conn, taskChain(contactTable, nil).Table)
		return conn.Flush()
	})
}

// ContactOf returns what the counts of a task show. Without them, it may have had any contact.
func (m *Manager) ContactOf(task string, isDatabase bool) (c Contact) {
	hooks := []*nftables.ChainHook{nftables.ChainHookInput}
	if isDatabase {
		hooks = append(hooks, nftables.ChainHookOutput)
	}
	err := m.withTables(task, func(conn *nftables.Conn) error {
		for _, hook := range hooks {
			chain := taskChain(contactTable, hook)
			rules, err := conn.GetRules(chain.Table, chain)
			if err != nil || len(rules) == 0 {
				return cmp.Or(err, os.ErrNotExist)
			}
			for _, rule := range rules {
				c.add(rule.Exprs)
			}
		}
		return nil
	})
	if err != nil {
		return Contact{Members: true, Others: true, Servers: true}
	}
	return c
}

// add reads one rule of [Manager.WatchUnit].
func (c *Contact) add(rule []expr.Any) {
	isPositive := func(e expr.Any) bool {
		counter, isCounter := e.(*expr.Counter)
		return isCounter && counter.Packets > 0
	}
	if !slices.ContainsFunc(rule, isPositive) {
		return
	}
	switch rule[0].(type) {
	case *expr.Ct:
		c.Servers = true
	case *expr.Payload:
		c.Databases = true
	case *expr.Meta:
		c.Members = true
	default:
		c.Others = true
	}
}
