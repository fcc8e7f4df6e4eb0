package floating

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	macSize = 6

	arpRequest      = 1
	arpSenderOffset = 14 // of the sender's IPv4 address
	arpTargetOffset = 24

	neighborSolicitation  = 135
	neighborAdvertisement = 136
	overrideFlag          = 0x20
	ipv6HeaderSize        = 40
	ndpTargetOffset       = ipv6HeaderSize + 8
)

var broadcastMAC = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// Announce sends a gratuitous ARP or an unsolicited neighbor advertisement for the address.
func Announce(addr netip.Addr, link Link) error {
	s, err := openSocket(addr, link, false)
	if err != nil {
		return err
	}
	defer s.file.Close()
	if addr.Is4() {
		return s.send(broadcastMAC, arpPacket(link.MAC, addr, addr))
	}
	allNodes := netip.IPv6LinkLocalAllNodes()
	return s.send(multicastMAC(allNodes), ndpPacket(neighborAdvertisement, link, allNodes, addr))
}

// Probe returns the hardware address of another machine that answers for the address within the timeout, or nil.
// It changes no neighbor's cache entry for the address.
func Probe(addr netip.Addr, link Link, timeout time.Duration) (net.HardwareAddr, error) {
	s, err := openSocket(addr, link, true)
	if err != nil {
		return nil, err
	}
	defer s.file.Close()
	if addr.Is4() {
		// An ARP probe (RFC 5227) has no sender address.
		err = s.send(broadcastMAC, arpPacket(link.MAC, netip.IPv4Unspecified(), addr))
	} else {
		group := netip.MustParseAddr("ff02::1:ff00:0").As16()
		copy(group[13:], addr.AsSlice()[13:])
		to := netip.AddrFrom16(group)
		err = s.send(multicastMAC(to), ndpPacket(neighborSolicitation, link, to, addr))
	}
	if err != nil {
		return nil, err
	}
	return s.awaitClaim(addr, time.Now().Add(timeout))
}

func arpPacket(mac net.HardwareAddr, sender, target netip.Addr) []byte {
	header := []byte{0, unix.ARPHRD_ETHER, 0x08, 0x00, macSize, net.IPv4len, 0, arpRequest}
	return slices.Concat(header, []byte(mac), sender.AsSlice(), make([]byte, macSize), target.AsSlice())
}

// ndpPacket returns an IPv6 packet with a neighbor solicitation or advertisement (RFC 4861).
func ndpPacket(kind byte, link Link, to, target netip.Addr) []byte {
	flags, option := byte(0), byte(1) // source link-layer address
	if kind == neighborAdvertisement {
		flags, option = overrideFlag, 2 // target link-layer address
	}
	body := slices.Concat([]byte{kind, 0, 0, 0, flags, 0, 0, 0}, target.AsSlice(), []byte{option, 1}, []byte(link.MAC))
	addrs := slices.Concat(link.Own.AsSlice(), to.AsSlice())
	sum := uint32(len(body)) + unix.IPPROTO_ICMPV6
	for word := range slices.Chunk(slices.Concat(addrs, body), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(body[2:], ^uint16(sum))
	return slices.Concat([]byte{0x60, 0, 0, 0, 0, byte(len(body)), unix.IPPROTO_ICMPV6, 255}, addrs, body)
}

func multicastMAC(group netip.Addr) net.HardwareAddr {
	return append(net.HardwareAddr{0x33, 0x33}, group.AsSlice()[12:]...)
}

// isClaim reports whether an ARP or IPv6 packet states that its sender has the address.
func isClaim(packet []byte, addr netip.Addr) bool {
	if addr.Is4() {
		return len(packet) > arpTargetOffset && bytes.HasPrefix(packet[arpSenderOffset:], addr.AsSlice())
	}
	return len(packet) > ndpTargetOffset && packet[6] == unix.IPPROTO_ICMPV6 &&
		packet[ipv6HeaderSize] == neighborAdvertisement && bytes.HasPrefix(packet[ndpTargetOffset:], addr.AsSlice())
}

// advertisementFilter keeps a busy machine's other IPv6 traffic out of the socket.
var advertisementFilter = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: ipv6HeaderSize},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: neighborAdvertisement, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: 128},
	{Code: unix.BPF_RET | unix.BPF_K},
}

// socket is a packet socket, which a host firewall does not filter.
type socket struct {
	file     *os.File
	fd       int
	link     Link
	protocol uint16 // in network byte order
}

func openSocket(addr netip.Addr, link Link, receives bool) (*socket, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	protocol := uint16(unix.ETH_P_ARP)
	if addr.Is6() {
		protocol = unix.ETH_P_IPV6
		program := unix.SockFprog{Len: uint16(len(advertisementFilter)), Filter: &advertisementFilter[0]}
		err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
	}
	s := &socket{file: os.NewFile(uintptr(fd), "packet"), fd: fd, link: link}
	s.protocol = binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, protocol))
	if err == nil && receives {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: s.protocol, Ifindex: link.Index})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", link.Name, err), s.file.Close())
	}
	return s, nil
}

func (s *socket) send(to net.HardwareAddr, packet []byte) error {
	destination := &unix.SockaddrLinklayer{Protocol: s.protocol, Ifindex: s.link.Index, Halen: macSize}
	copy(destination.Addr[:], to)
	if err := unix.Sendto(s.fd, packet, 0, destination); err != nil {
		return fmt.Errorf("send on %s: %w", s.link.Name, err)
	}
	return nil
}

func (s *socket) awaitClaim(addr netip.Addr, deadline time.Time) (sender net.HardwareAddr, err error) {
	raw, err := s.file.SyscallConn()
	if err != nil {
		return nil, err
	}
	if err := s.file.SetReadDeadline(deadline); err != nil {
		return nil, err
	}
	var receiveErr error
	receive := func(uintptr) bool {
		for packet := make([]byte, 128); ; {
			n, from, err := unix.Recvfrom(s.fd, packet, 0)
			if errors.Is(err, unix.EAGAIN) {
				return false
			}
			receiveErr = err
			if err != nil {
				return true
			}
			// A machine with two interfaces on one network answers its own IPv4 probe on the other.
			if peer, ok := from.(*unix.SockaddrLinklayer); ok && isClaim(packet[:n], addr) && !isOwnMAC(peer.Addr[:macSize]) {
				sender = peer.Addr[:macSize]
				return true
			}
		}
	}
	if err = raw.Read(receive); errors.Is(err, os.ErrDeadlineExceeded) {
		receive(0) // the answer may have arrived while this process was not scheduled
		err = nil
	}
	return sender, errors.Join(err, receiveErr)
}

func isOwnMAC(mac []byte) bool {
	links, _ := net.Interfaces() // without them, the answer counts as another machine's
	return slices.ContainsFunc(links, func(link net.Interface) bool { return bytes.Equal(link.HardwareAddr, mac) })
}
