package network

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// This file resets both ends of a task's IPv4 connections with packets. Some kernels cannot abort a socket, such as that of
// Raspberry Pi OS, and a server logs an aborted one as an error.

const (
	ipHeaderSize  = 20
	tcpHeaderSize = 20
	offsetAck     = 8
	// maxReadPackets ends the search for an acknowledgment under a flood.
	maxReadPackets = 10_000
)

// resetConnections resets some connections of a task. It misses one that has just been probed, so callers repeat it.
func (m *Manager) resetConnections(task string, all []connection) error {
	if len(all) == 0 {
		return nil
	}
	return inNamespace(m.pin(task), false, func(_, _ *os.File) error {
		anyProtocol := int(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL)))
		capture, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, anyProtocol)
		if err != nil {
			return fmt.Errorf("open a packet socket: %w", err)
		}
		defer unix.Close(capture)
		raw, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
		if err != nil {
			return fmt.Errorf("open a raw socket: %w", err)
		}
		defer unix.Close(raw)
		for _, c := range all {
			if c.client.Addr().Is4() && c.server.Addr().Is4() {
				resetConnection(raw, capture, c)
			}
		}
		return nil
	})
}

// resetConnection sends a segment outside the window. The task's kernel acknowledges that at once, with the sequence numbers
// that both ends expect (RFC 9293, 3.10.7.4).
func resetConnection(raw, capture int, c connection) {
	sendSegment(raw, c.client, c.server, 0, tcpAck)
	packet := make([]byte, 60+tcpHeaderSize)
	for range maxReadPackets {
		n, err := unix.Read(capture, packet)
		if err != nil {
			return
		}
		isTCP := n >= ipHeaderSize+tcpHeaderSize && packet[0]>>4 == 4 && packet[9] == unix.IPPROTO_TCP
		if tcp := packet[4*(packet[0]&0x0f):]; isTCP && connectionOf(packet, tcp) == (connection{c.server, c.client}) {
			sendSegment(raw, c.server, c.client, binary.BigEndian.Uint32(tcp[offsetSequence:]), tcpReset)
			sendSegment(raw, c.client, c.server, binary.BigEndian.Uint32(tcp[offsetAck:]), tcpReset)
			return
		}
	}
}

// connectionOf returns the source of a segment as the client, and its destination as the server.
func connectionOf(ip, tcp []byte) connection {
	return connection{
		netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip[offsetSource:])), binary.BigEndian.Uint16(tcp[offsetSourcePort:])),
		netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip[offsetDestination:])), binary.BigEndian.Uint16(tcp[offsetDestinationPort:])),
	}
}

func sendSegment(raw int, from, to netip.AddrPort, sequence uint32, flags byte) {
	const ttl = 64
	addrs := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	tcp := make([]byte, tcpHeaderSize)
	binary.BigEndian.PutUint16(tcp[offsetSourcePort:], from.Port())
	binary.BigEndian.PutUint16(tcp[offsetDestinationPort:], to.Port())
	binary.BigEndian.PutUint32(tcp[offsetSequence:], sequence)
	tcp[offsetFlags-1], tcp[offsetFlags] = tcpHeaderSize/4<<4, flags
	binary.BigEndian.PutUint16(tcp[offsetTCPChecksum:], checksum(slices.Concat(addrs, []byte{0, unix.IPPROTO_TCP, 0, tcpHeaderSize}, tcp)))
	ip := []byte{4<<4 | ipHeaderSize/4, 0, 0, 0, 0, 0, 0, 0, ttl, unix.IPPROTO_TCP, 0, 0} // the kernel adds length and checksum
	// A firewall of the task may refuse it, and the connection then ends by its timeout.
	_ = unix.Sendto(raw, slices.Concat(ip, addrs, tcp), 0, &unix.SockaddrInet4{Addr: to.Addr().As4()})
}

// checksum is that of RFC 1071, for an even number of bytes.
func checksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
