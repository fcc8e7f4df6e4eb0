package network

import (
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// This file keeps the unanswered IPv4 SYNs to a task, and sends them again. A client repeats its SYN ever more rarely, so
// it would otherwise wait for up to twice the gap.

const (
	maxWaitingClients = 4096
	synBuffer         = 16 << 20 // bytes of kernel memory for each link, used only by what arrives
	// A frame begins with a virtio_net_hdr, which says that its checksum is left to the device, and an Ethernet header.
	offsetOfIP    = 10 + 14
	maxFrameBytes = 2048
)

// synFilter is the classic BPF program of `tcpdump -d 'ip and tcp[13] & 2 != 0'`.
var synFilter = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: 12},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.ETH_P_IP, Jf: 8},
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 23},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.IPPROTO_TCP, Jf: 6},
	{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: 20},
	{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: 0x1fff, Jt: 4},
	{Code: unix.BPF_LDX | unix.BPF_B | unix.BPF_MSH, K: 14},
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_IND, K: 27},
	{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: tcpSyn, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: maxFrameBytes},
	{Code: unix.BPF_RET | unix.BPF_K},
}

// synLog has a packet socket on the host's end of each link of a task. Frames stay in the kernel until a replay.
type synLog struct {
	sockets []int
	last    map[connection]syn
	order   []connection // of their first SYNs; it may have answered ones too
}

type syn struct {
	socket int
	frame  []byte
}

func (l *synLog) open(links []string) error {
	l.last = map[connection]syn{}
	for _, name := range links {
		link, err := queryLink(name)
		if err != nil {
			return fmt.Errorf("find link %s: %w", name, err)
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open a packet socket: %w", err)
		}
		l.sockets = append(l.sockets, fd)
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, synBuffer/2) // a user namespace keeps the default
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		err = unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1)
		if err == nil {
			err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
				&unix.SockFprog{Len: uint16(len(synFilter)), Filter: &synFilter[0]})
		}
		if err == nil {
			err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Attrs().Index})
		}
		if err != nil {
			return fmt.Errorf("listen on link %s: %w", name, err)
		}
	}
	return nil
}

func (l *synLog) close() {
	for _, fd := range l.sockets {
		_ = unix.Close(fd) // nothing is buffered for sending
	}
}

// replay sends the last SYN of each unanswered connection to the task again, and returns those connections. Their
// conntrack entries still exist, so the answers find their way back.
func (l *synLog) replay() map[connection]bool {
	for _, fd := range l.sockets {
		l.read(fd)
	}
	sent := map[connection]bool{}
	for _, c := range l.order {
		if s, isWaiting := l.last[c]; isWaiting && !sent[c] {
			sent[c] = true
			_, _ = unix.Write(s.socket, s.frame) // otherwise the client repeats it
		}
	}
	return sent
}

// read takes the frames that have arrived. It ends under a flood too.
func (l *synLog) read(fd int) {
	const minHeaders = 40 // of IP and TCP
	buffer := make([]byte, maxFrameBytes)
	for range 16 * maxWaitingClients {
		n, from, err := unix.Recvfrom(fd, buffer, 0)
		link, isLink := from.(*unix.SockaddrLinklayer)
		if err != nil || !isLink {
			return
		}
		ip := buffer[offsetOfIP:]
		tcp := ip[4*(ip[0]&0x0f):]
		c := connectionOf(ip, tcp)
		_, isKnown := l.last[c]
		switch isToTask := link.Pkttype == unix.PACKET_OUTGOING; {
		case n < offsetOfIP+minHeaders:
		case !isToTask:
			delete(l.last, connection{c.server, c.client})
		case tcp[offsetFlags]&tcpAck != 0, ip[offsetTTL] == checkTTL:
		case isKnown || len(l.last) < maxWaitingClients:
			l.last[c] = syn{fd, slices.Clone(buffer[:n])}
			l.order = append(l.order, c)
		}
	}
}
