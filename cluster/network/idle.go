package network

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file tells the connections that wait for their client from those that wait for the task.

// openStates are those of a TCP connection whose client may still send a request.
const openStates = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_FIN_WAIT2

// IdleClients returns the peers of a task's TCP connections that have no request in progress, as far as the kernel can
// tell: the task has sent last, and nothing has happened for the time quiet.
func (m *Manager) IdleClients(task string, quiet time.Duration) (map[netip.AddrPort]bool, error) {
	return m.findPeers(task, func(s *tcpSocket) bool { return s.isIdle(quiet) })
}

// AnsweredClients is [Manager.IdleClients] without any wait, so it includes a response that has only begun.
func (m *Manager) AnsweredClients(task string) (map[netip.AddrPort]bool, error) {
	return m.findPeers(task, func(s *tcpSocket) bool { return s.isIdle(0) || !s.hasQueuedData && hasSentLast(&s.info) })
}

// HasClients reports whether a task has a TCP connection with anything but itself.
func (m *Manager) HasClients(task string) (bool, error) {
	peers, err := m.findPeers(task, func(*tcpSocket) bool { return true })
	for peer := range peers {
		if !peer.Addr().Unmap().IsLoopback() {
			return true, err
		}
	}
	return false, err
}

func (m *Manager) findPeers(task string, matches func(*tcpSocket) bool) (map[netip.AddrPort]bool, error) {
	peers := map[netip.AddrPort]bool{}
	return peers, m.visitSockets(task, openStates, func(s *tcpSocket) error {
		if matches(s) {
			peers[s.peer] = true
		}
		return nil
	})
}

// ResetIdle resets those connections of [Manager.IdleClients] that come from some addresses.
func (m *Manager) ResetIdle(task string, from []netip.Addr, quiet time.Duration) error {
	var idle []connection
	err := m.visitSockets(task, openStates, func(s *tcpSocket) error {
		if slices.Contains(from, s.peer.Addr()) && s.isIdle(quiet) {
			idle = append(idle, connection{s.peer, s.local})
		}
		return nil
	})
	if err != nil {
		return err
	}
	return m.resetConnections(task, idle)
}

// resetUnused resets the released connections on which neither side sends anything. A proxy dials for each waiting
// request, but uses only some of those connections. The others would each block a worker of a server such as gunicorn.
// Any other client may be such a proxy too, or merely slow, so it is reset only while it blocks another.
func (m *Manager) resetUnused(ctx context.Context, task string, released map[connection]bool, proxies []netip.Addr) {
	const silence, interval, watched = 500 * time.Millisecond, 125 * time.Millisecond, 2 * time.Minute
	ctx, cancel := context.WithTimeout(ctx, watched)
	defer cancel()
	for pause, hasSilent := silence, true; hasSilent && ctxtime.Sleep(ctx, pause); pause = interval {
		hasSilent = false
		var unused, suspects []connection
		isBlocked := map[netip.AddrPort]bool{}
		err := m.visitSockets(task, 1<<unix.BPF_TCP_ESTABLISHED, func(s *tcpSocket) error {
			c := connection{s.peer, s.local}
			isSilent := released[c] && s.info.Data_segs_in+s.info.Data_segs_out == 0
			hasSilent = hasSilent || isSilent
			isBlocked[s.local] = isBlocked[s.local] || s.isBlocked(silence)
			switch {
			case !isSilent || !s.isIdle(silence):
			case slices.Contains(proxies, s.peer.Addr()):
				unused = append(unused, c)
			case s.isAccepted():
				suspects = append(suspects, c)
			}
			return nil
		})
		blocking := slices.DeleteFunc(suspects, func(c connection) bool { return !isBlocked[c.server] })
		if err == nil {
			err = m.resetConnections(task, append(unused, blocking...))
		}
		if err != nil {
			m.log.Debug("failed to reset unused connections", "task", task, "error", err) // the task may be gone
			return
		}
	}
}

func (s *tcpSocket) isIdle(quiet time.Duration) bool {
	isClosedByTask := s.state == unix.BPF_TCP_FIN_WAIT2 // the client has received everything
	return isClosedByTask || !s.hasQueuedData && isIdle(&s.info, quiet)
}

func isIdle(info *unix.TCPInfo, quiet time.Duration) bool {
	sinceSent := time.Duration(info.Last_data_sent) * time.Millisecond
	sinceReceived := time.Duration(info.Last_data_recv) * time.Millisecond
	if info.Data_segs_in == 0 { // opened ahead of time, as browsers do
		return min(sinceSent, sinceReceived) >= quiet
	}
	// A response that has taken long may be a stream, which continues after a similar pause.
	return hasSentLast(info) && sinceSent >= max(quiet, 2*(sinceReceived-sinceSent))
}

func hasSentLast(info *unix.TCPInfo) bool {
	// The kernel's clock is too coarse to order a quick response. Each request has at least one segment in return.
	isAnsweredAtOnce := info.Last_data_sent == info.Last_data_recv && info.Data_segs_out >= info.Data_segs_in
	return info.Data_segs_out > 0 && (info.Last_data_sent < info.Last_data_recv || isAnsweredAtOnce)
}
