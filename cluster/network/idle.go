package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// This file tells the connections that wait for their client from those that wait for the task.

// diagInfo is INET_DIAG_INFO, whose value is a struct tcp_info.
const diagInfo = 2

// IdleClients returns the peers of a task's TCP connections that have no request in progress, as far as the kernel can
// tell: the task has sent last, and nothing has happened for the time quiet.
func (m *Manager) IdleClients(task string, quiet time.Duration) (map[netip.AddrPort]bool, error) {
	var sockets [][]byte
	err := inNamespace(m.pin(task), false, func(_, _ *os.File) error {
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			const states = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_FIN_WAIT2
			found, err := dumpSockets(family, TCP, states, 1<<(diagInfo-1))
			if err != nil {
				return err
			}
			sockets = append(sockets, found...)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the connections of %s: %w", task, err)
	}
	idle := map[netip.AddrPort]bool{}
	for _, socket := range sockets {
		if len(socket) >= diagMessageSize && isIdleSocket(socket, quiet) {
			idle[netip.AddrPortFrom(diagAddress(socket, 24), binary.BigEndian.Uint16(socket[6:]))] = true
		}
	}
	return idle, nil
}

// isIdleSocket reads a struct inet_diag_msg with its attributes.
func isIdleSocket(socket []byte, quiet time.Duration) bool {
	if socket[1] == unix.BPF_TCP_FIN_WAIT2 { // the task has closed it, and the client has received everything
		return true
	}
	hasQueuedData := binary.NativeEndian.Uint64(socket[56:]) != 0 // in either direction
	attributes, err := nl.ParseRouteAttrAsMap(socket[diagMessageSize:])
	if hasQueuedData || err != nil || len(attributes[diagInfo].Value) == 0 {
		return false
	}
	var info unix.TCPInfo
	raw := make([]byte, binary.Size(info)) // its length depends on the kernel
	copy(raw, attributes[diagInfo].Value)
	_, err = binary.Decode(raw, binary.NativeEndian, &info)
	return err == nil && isIdle(&info, quiet)
}

func isIdle(info *unix.TCPInfo, quiet time.Duration) bool {
	sinceSent := time.Duration(info.Last_data_sent) * time.Millisecond
	sinceReceived := time.Duration(info.Last_data_recv) * time.Millisecond
	if info.Data_segs_in == 0 { // opened ahead of time, as browsers do
		return min(sinceSent, sinceReceived) >= quiet
	}
	// The kernel's clock is too coarse to order a quick response. Each request has at least one segment in return.
	isAnsweredAtOnce := sinceSent == sinceReceived && info.Data_segs_out >= info.Data_segs_in
	hasSentLast := info.Data_segs_out > 0 && (sinceSent < sinceReceived || isAnsweredAtOnce)
	// A response that has taken long may be a stream, which continues after a similar pause.
	return hasSentLast && sinceSent >= max(quiet, 2*(sinceReceived-sinceSent))
}
