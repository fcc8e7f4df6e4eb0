package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file makes new connections to a task wait: its namespace drops their SYNs, which synlog.go sends again later.

const (
	waitingTable = "waiting"
	waitingSet   = "waiting"
	maxCallers   = 2000 // fit in one netlink attribute
	// RefusalTime is how long the ports of [Wait.Refused] stay closed after the lifetime of a wait.
	RefusalTime = 5 * time.Second
)

// Wait says what becomes of new connections to a task. Those of loopback and of [DialCheck] are left alone.
type Wait struct {
	Ports   []uint16 // TCP connections to these wait
	Refused []uint16 // other new flows to these are refused
	// Callers are exempt from both. They wait only where they would otherwise be refused.
	Callers []netip.Addr
	// Proxies are known to leave some of their connections unused, so those are reset soon after their release.
	Proxies []netip.Addr
	// IsAdmitted ends [Manager.Withhold] in the same step, so that it refuses no released client.
	IsAdmitted bool
	// Own are refused when the task itself calls them. It would wait for itself.
	Own []Destinations
	// IsPassive treats every client like one of Callers.
	IsPassive bool
}

// Destinations are some TCP ports at each of some IPv4 addresses.
type Destinations struct {
	Addrs []netip.Addr
	Ports []uint16
}

// IsOver reports whether the wait leaves all connections alone.
func (w Wait) IsOver() bool { return len(w.Ports)+len(w.Refused) == 0 }

// waitingRoom holds what a wait needs until it is over.
type waitingRoom struct {
	tables *nftables.Conn // stays open, because closing it takes tens of milliseconds
	syns   synLog
}

// SetWait replaces the wait of a task, and lets the clients that waited try again at once. The kernel ends the wait after
// its lifetime, so a stopped agent closes no port for good. For a task that is not attached, the error is
// [os.ErrNotExist]. Calls must not overlap.
func (m *Manager) SetWait(ctx context.Context, task string, w Wait, lifetime time.Duration) (err error) {
	room := m.rooms[task]
	if room == nil {
		if room, err = m.openRoom(task); err != nil {
			return fmt.Errorf("prepare %s for waiting clients: %w", task, err)
		}
		m.rooms[task] = room
	}
	if err = room.filter(w, lifetime); err == nil {
		if released := room.syns.replay(); len(released) > 0 {
			go m.resetUnused(ctx, task, released, w.Proxies)
		}
	}
	if w.IsOver() {
		delete(m.rooms, task)
		go room.close()
	}
	return err
}

// WaitLeft returns the remaining lifetime of a task's wait, which an earlier agent may have set.
func (m *Manager) WaitLeft(task string) (left time.Duration) {
	_ = m.withTables(task, func(conn *nftables.Conn) error { // without the table, nothing is left
		elements, err := conn.GetSetElements(&nftables.Set{Table: taskChain(waitingTable, nil).Table, Name: waitingSet})
		if len(elements) > 0 {
			left = elements[0].Expires
		}
		return err
	})
	return left
}

func (m *Manager) openRoom(task string) (*waitingRoom, error) {
	m.mu.Lock()
	links := slices.Clone(m.veths[task])
	m.mu.Unlock()
	if len(links) == 0 {
		return nil, os.ErrNotExist
	}
	ns, err := os.Open(m.pin(task))
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	room := &waitingRoom{}
	if room.tables, err = nftables.New(nftables.WithNetNSFd(int(ns.Fd())), nftables.AsLasting()); err != nil {
		return nil, err
	}
	if err := room.syns.open(links); err != nil {
		room.close()
		return nil, err
	}
	return room, nil
}

func (r *waitingRoom) close() {
	r.syns.close()
	_ = r.tables.CloseLasting() // all its changes are committed
}

// filter replaces the rules in one transaction.
func (r *waitingRoom) filter(w Wait, lifetime time.Duration) error {
	conn := r.tables
	input, output := taskChain(waitingTable, nftables.ChainHookInput), taskChain(waitingTable, nftables.ChainHookOutput)
	input.Priority = nftables.ChainPriorityRef(*nftables.ChainPriorityFilter - 1) // before that of Withhold
	dropTable(conn, input.Table)
	if w.IsAdmitted {
		dropTable(conn, taskChain(withheldTable, nil).Table)
	}
	if w.IsOver() {
		return conn.Flush()
	}
	conn.AddTable(input.Table)
	conn.AddChain(input)
	conn.AddChain(output)
	callers, errCallers := addAddressSet(conn, input.Table, "callers", w.Callers)
	waiting, errWaiting := addPortSet(conn, input.Table, waitingSet, w.Ports, lifetime)
	refused, errRefused := addPortSet(conn, input.Table, "refused", w.Refused, lifetime+RefusalTime)
	if err := errors.Join(errCallers, errWaiting, errRefused); err != nil {
		return err
	}
	isCaller := func(offset uint32) []expr.Any {
		if w.IsPassive {
			return nil
		}
		return matchAddress(offset, callers)
	}
	leave, isSyn := []expr.Any{verdict(expr.VerdictReturn, "")}, matchFlags(tcpSyn|tcpAck, tcpSyn)
	isRefused := matchSet(expr.PayloadBaseTransportHeader, offsetDestinationPort, refused)
	addTaskRule(conn, input, iif("lo\x00"), leave)
	addTaskRule(conn, input, matchIPv4(offsetTTL, checkTTL), leave)
	addTaskRule(conn, input, isCaller(offsetSource), leave)
	addTaskRule(conn, input, isSyn, matchSet(expr.PayloadBaseTransportHeader, offsetDestinationPort, waiting), drop())
	addTaskRule(conn, input, isSyn, isRefused, refuse(TCP))
	for _, p := range []Protocol{UDP, SCTP} {
		addTaskRule(conn, input, matchProtocol(p.number()), ctBits(expr.CtKeySTATE, expr.CtStateBitNEW), isRefused,
			[]expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH}})
	}
	addTaskRule(conn, output, oif("lo\x00"), leave)
	addTaskRule(conn, output, isCaller(offsetDestination), matchRefusal(waiting), drop())
	for i, own := range w.Own {
		addrs, errAddrs := addAddressSet(conn, input.Table, fmt.Sprint("own-addresses", i), own.Addrs)
		ports, errPorts := addPortSet(conn, input.Table, fmt.Sprint("own-ports", i), own.Ports, lifetime)
		if err := errors.Join(errAddrs, errPorts); err != nil {
			return err
		}
		addTaskRule(conn, output, isSyn, matchAddress(offsetDestination, addrs),
			matchSet(expr.PayloadBaseTransportHeader, offsetDestinationPort, ports), refuse(TCP))
	}
	return conn.Flush()
}

// HideRefusals keeps a stopping task from refusing connections to some ports. Once it has closed them, the repeated
// SYNs of its last clients reach its successor.
func (m *Manager) HideRefusals(task string, ports []uint16, lifetime time.Duration) error {
	return m.withTables(task, func(conn *nftables.Conn) error {
		output := taskChain("leaving", nftables.ChainHookOutput)
		dropTable(conn, output.Table)
		conn.AddTable(output.Table)
		conn.AddChain(output)
		set, err := addPortSet(conn, output.Table, "ports", ports, lifetime)
		if err != nil {
			return err
		}
		addTaskRule(conn, output, notOif("lo\x00"), matchRefusal(set), drop())
		return conn.Flush()
	})
}

// matchRefusal matches the resets that answer a SYN to one of some ports.
func matchRefusal(ports *nftables.Set) []expr.Any {
	answersSyn := []expr.Any{loadHeader(expr.PayloadBaseTransportHeader, offsetSequence, 4), compare(expr.CmpOpEq, make([]byte, 4))}
	return join(matchFlags(tcpReset, tcpReset), answersSyn, matchSet(expr.PayloadBaseTransportHeader, offsetSourcePort, ports))
}

func addAddressSet(conn *nftables.Conn, table *nftables.Table, name string, addrs []netip.Addr) (*nftables.Set, error) {
	set := &nftables.Set{Table: table, Name: name, KeyType: nftables.TypeIPAddr}
	var elements []nftables.SetElement
	for _, addr := range addrs[:min(len(addrs), maxCallers)] {
		elements = append(elements, nftables.SetElement{Key: addr.AsSlice()})
	}
	return set, conn.AddSet(set, elements)
}

func matchAddress(offset uint32, addrs *nftables.Set) []expr.Any {
	return append(matchMeta(expr.MetaKeyNFPROTO, expr.CmpOpEq, unix.NFPROTO_IPV4), matchSet(expr.PayloadBaseNetworkHeader, offset, addrs)...)
}

// addPortSet adds a set of ports that empties itself after a while.
func addPortSet(
	conn *nftables.Conn, table *nftables.Table, name string, ports []uint16, lifetime time.Duration,
) (*nftables.Set, error) {
	set := &nftables.Set{Table: table, Name: name, KeyType: nftables.TypeInetService, HasTimeout: true}
	var elements []nftables.SetElement
	for _, port := range ports {
		timeout := max(lifetime, 10*time.Millisecond) // less than one tick of the kernel may mean forever
		elements = append(elements, nftables.SetElement{Key: binary.BigEndian.AppendUint16(nil, port), Timeout: timeout})
	}
	return set, conn.AddSet(set, elements)
}

// matchSet matches the packets with a header field that is in a set.
func matchSet(base expr.PayloadBase, offset uint32, set *nftables.Set) []expr.Any {
	return []expr.Any{loadHeader(base, offset, set.KeyType.Bytes), &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}}
}
