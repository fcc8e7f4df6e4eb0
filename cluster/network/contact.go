package network

import (
	"context"
	"net"
	"os"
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

// DialCheck connects to a task of this node for a check, which [Manager.HasContact] ignores.
func DialCheck(ctx context.Context, protocol, address string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TTL, checkTTL) // otherwise it counts as a client
		})
	}}
	return dialer.DialContext(ctx, protocol, address)
}

func (m *Manager) withContactChain(task string, f func(*nftables.Conn, *nftables.Chain) error) error {
	ns, err := os.Open(m.pin(task))
	if err != nil {
		return err
	}
	defer ns.Close()
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return err
	}
	return f(conn, &nftables.Chain{
		Table: &nftables.Table{Name: contactTable, Family: nftables.TableFamilyINet}, Name: "input",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	})
}

// WatchContact begins to count the packets that bring data to a task. The count outlasts restarts of the task and of
// the agent, but not of the machine.
func (m *Manager) WatchContact(task string) error {
	meta := func(key expr.MetaKey, op expr.CmpOp, value byte) []expr.Any {
		return []expr.Any{&expr.Meta{Key: key, Register: 1}, compare(op, []byte{value})}
	}
	protocol := func(number byte) []expr.Any { return meta(expr.MetaKeyL4PROTO, expr.CmpOpEq, number) }
	header := func(base expr.PayloadBase, offset, length uint32) expr.Any {
		return &expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: length}
	}
	ignored := [][]expr.Any{
		iif("lo\x00"),
		meta(expr.MetaKeyPKTTYPE, expr.CmpOpNeq, unix.PACKET_HOST), // broadcasts
		protocol(unix.IPPROTO_ICMP),
		protocol(unix.IPPROTO_ICMPV6),
		append(protocol(unix.IPPROTO_UDP), // answers of name servers
			header(expr.PayloadBaseTransportHeader, 0, 2), compare(expr.CmpOpEq, []byte{0, 53})),
		append(protocol(unix.IPPROTO_TCP), // handshakes; the last segment of each write has PSH (RFC 9293, 3.9.1.2)
			header(expr.PayloadBaseTransportHeader, 13, 1),
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{tcpPush}, Xor: []byte{0}},
			compare(expr.CmpOpEq, []byte{0})),
		append(meta(expr.MetaKeyNFPROTO, expr.CmpOpEq, unix.NFPROTO_IPV4),
			header(expr.PayloadBaseNetworkHeader, 8, 1), compare(expr.CmpOpEq, []byte{checkTTL})),
	}
	return m.withContactChain(task, func(conn *nftables.Conn, chain *nftables.Chain) error {
		conn.AddTable(chain.Table)
		conn.AddChain(chain)
		for _, match := range ignored {
			conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: append(match, verdict(expr.VerdictReturn, ""))})
		}
		conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: []expr.Any{&expr.Counter{}}})
		return conn.Flush()
	})
}

// HasContact reports whether a task may have received data since [Manager.WatchContact]. Without a count, it may have.
func (m *Manager) HasContact(task string) bool {
	var rules []*nftables.Rule
	err := m.withContactChain(task, func(conn *nftables.Conn, chain *nftables.Chain) (err error) {
		rules, err = conn.GetRules(chain.Table, chain)
		return err
	})
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			if counter, ok := e.(*expr.Counter); ok {
				return err != nil || counter.Packets > 0
			}
		}
	}
	return true
}
