package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"
	"unsafe"

	rawnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// From linux/inet_diag.h.
const (
	diagRequestSize = 56 // struct inet_diag_req_v2
	diagMessageSize = 72 // struct inet_diag_msg
	diagInfo        = 2  // INET_DIAG_INFO, whose value is a struct tcp_info
	diagV6Only      = 11 // INET_DIAG_SKV6ONLY
)

// Listener is a socket that waits for any client.
type Listener struct {
	Addr       netip.AddrPort
	IsIPv6Only bool // it refuses IPv4
	HasBacklog bool // a connection waits to be accepted, or a datagram to be read
}

// Listeners returns the listeners of a process's network namespace, those of IPv4 first. The tables in /proc do not show
// which refuse IPv4, and reading one of TCP walks the connection hash table of the whole machine.
func Listeners(pid int, protocol Protocol) ([]Listener, error) {
	return listenersIn(fmt.Sprintf("/proc/%d/ns/net", pid), protocol)
}

func listenersIn(namespace string, protocol Protocol) ([]Listener, error) {
	var sockets [][]byte
	err := inNamespace(namespace, false, func(_, _ *os.File) error {
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			found, err := dumpListeners(family, protocol)
			if err != nil {
				return err
			}
			sockets = append(sockets, found...)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list sockets: %w", err)
	}
	var all []Listener
	for _, socket := range sockets {
		if len(socket) < diagMessageSize {
			continue
		}
		attributes, err := nl.ParseRouteAttrAsMap(socket[diagMessageSize:])
		if err != nil {
			return nil, fmt.Errorf("list sockets: %w", err)
		}
		option := attributes[diagV6Only].Value
		all = append(all, Listener{
			Addr:       netip.AddrPortFrom(diagAddress(socket, 8), binary.BigEndian.Uint16(socket[4:])),
			IsIPv6Only: len(option) > 0 && option[0] != 0,
			HasBacklog: binary.NativeEndian.Uint32(socket[56:]) != 0,
		})
	}
	return all, nil
}

// diagAddress reads the address at an offset of a struct inet_diag_msg.
func diagAddress(socket []byte, at int) netip.Addr {
	if socket[0] == unix.AF_INET {
		return netip.AddrFrom4([4]byte(socket[at:]))
	}
	return netip.AddrFrom16([16]byte(socket[at:])).Unmap()
}

func dumpListeners(family byte, protocol Protocol) ([][]byte, error) {
	if protocol == UDP {
		return dumpSockets(family, protocol, 1<<unix.BPF_TCP_CLOSE, 0) // not connected
	}
	return dumpSockets(family, protocol, 1<<unix.BPF_TCP_LISTEN, 0)
}

// dumpSockets returns one struct inet_diag_msg with its attributes for each socket in the thread's namespace that has one
// of the states. extensions selects further attributes.
func dumpSockets(family byte, protocol Protocol, states uint32, extensions byte) ([][]byte, error) {
	query := make([]byte, diagRequestSize)
	query[0] = family
	query[1] = protocol.number()
	query[2] = extensions
	binary.NativeEndian.PutUint32(query[4:], states)
	return queryKernel(unix.NETLINK_INET_DIAG, rawnetlink.Header{Type: nl.SOCK_DIAG_BY_FAMILY, Flags: rawnetlink.Dump}, query)
}

// tcpSocket is one end of a TCP connection.
type tcpSocket struct {
	local, peer   netip.AddrPort
	state         byte
	hasQueuedData bool // in either direction
	info          unix.TCPInfo
	message       []byte // struct inet_diag_msg
}

// visitSockets calls visit, in a task's namespace, for each of its TCP sockets that has one of the states.
func (m *Manager) visitSockets(task string, states uint32, visit func(*tcpSocket) error) error {
	return inNamespace(m.pin(task), false, func(_, _ *os.File) error {
		var errs []error
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} { // Java uses IPv6 sockets for IPv4
			messages, err := dumpSockets(family, TCP, states, 1<<(diagInfo-1))
			errs = append(errs, err)
			for _, message := range messages {
				if len(message) >= diagMessageSize {
					errs = append(errs, visit(parseSocket(message)))
				}
			}
		}
		return errors.Join(errs...)
	})
}

func parseSocket(message []byte) *tcpSocket {
	s := &tcpSocket{
		local: netip.AddrPortFrom(diagAddress(message, 8), binary.BigEndian.Uint16(message[4:])),
		peer:  netip.AddrPortFrom(diagAddress(message, 24), binary.BigEndian.Uint16(message[6:])),
		state: message[1], hasQueuedData: binary.NativeEndian.Uint64(message[56:]) != 0, message: message,
	}
	// Its length depends on the kernel, and encoding/binary would not skip its padding.
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&s.info)), unix.SizeofTCPInfo), attributes(message[diagMessageSize:])[diagInfo])
	return s
}

// isBlocked reports whether the task has left a connection unaccepted, or its data unread, for some time.
func (s *tcpSocket) isBlocked(waited time.Duration) bool {
	isUnread := binary.NativeEndian.Uint32(s.message[56:]) != 0
	isNeglected := isUnread || !s.isAccepted()
	return isNeglected && time.Duration(s.info.Last_data_recv)*time.Millisecond >= waited
}

// isAccepted reports whether the socket has an inode.
func (s *tcpSocket) isAccepted() bool { return binary.NativeEndian.Uint32(s.message[68:]) != 0 }

// resetSockets aborts the selected TCP connections of a task. The library's SocketDestroy ignores the kernel's response.
func (m *Manager) resetSockets(task string, states uint32, isSelected func(*tcpSocket) bool) error {
	return m.visitSockets(task, states, func(s *tcpSocket) error {
		if !isSelected(s) {
			return nil
		}
		request := binary.NativeEndian.AppendUint32([]byte{s.message[0], unix.IPPROTO_TCP, 0, 0}, states)
		header := rawnetlink.Header{Type: nl.SOCK_DESTROY, Flags: rawnetlink.Acknowledge}
		if _, err := queryKernel(unix.NETLINK_INET_DIAG, header, append(request, s.message[4:52]...)); err != nil && !gone(err) {
			return fmt.Errorf("reset the connection to %s: %w", s.peer, err)
		}
		return nil
	})
}
