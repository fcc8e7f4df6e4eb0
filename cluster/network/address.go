package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// dockerRanges are Docker's default address pools. Docker may be installed later, so a block must avoid them even if no
// route shows them.
var dockerRanges = []netip.Prefix{
	netip.MustParsePrefix("172.17.0.0/16"), netip.MustParsePrefix("172.18.0.0/15"), netip.MustParsePrefix("172.20.0.0/14"),
	netip.MustParsePrefix("172.24.0.0/13"), netip.MustParsePrefix("192.168.0.0/16"),
}

// sharedRange counts as taken whole if an interface other than a bridge has an address in it. Tailscale installs only
// /32 routes, but drops the entire range on other interfaces.
var sharedRange = netip.MustParsePrefix("100.64.0.0/10")

// smallestBlock is the prefix length of the smallest block. It holds one subnet of the smallest size that package
// reconcile allocates.
const smallestBlock = 26

// PickBlock chooses the first block of the given size (prefix bits) in the pool, in the pool's order, that overlaps neither taken nor
// Docker's default ranges. taken should hold [HostPrefixes] and the blocks of other nodes. The same input gives the same block.
func PickBlock(pool, taken []netip.Prefix, bits int) (netip.Prefix, error) {
	taken = slices.Concat(dockerRanges, taken)
	if bits < 1 || bits > smallestBlock {
		return netip.Prefix{}, fmt.Errorf("invalid address block size /%d: set --block-bits between /1 and /%d",
			bits, smallestBlock)
	}
	fits := false
	for _, p := range pool {
		if !p.IsValid() || !p.Addr().Is4() {
			return netip.Prefix{}, fmt.Errorf("allocate a /%d address block: %s in the pool is not an IPv4 network",
				bits, p)
		}
		if p.Bits() > bits {
			continue
		}
		fits = true
		first, last := number(p.Masked().Addr()), uint64(number(lastAddr(p)))
		for at := uint64(first); at <= last; {
			cand := netip.PrefixFrom(address(uint32(at)), bits)
			i := slices.IndexFunc(taken, cand.Overlaps)
			if i < 0 {
				return cand, nil
			}
			// Skip to the first aligned block after the overlap, so that a large overlap costs one step.
			size := uint64(1) << (32 - bits)
			end := max(uint64(number(lastAddr(taken[i]))), uint64(number(lastAddr(cand))))
			at = (end/size + 1) * size
		}
	}
	if !fits {
		return netip.Prefix{}, fmt.Errorf("no free /%d in the pool %v: the pool is too small; set a larger --pool, or a smaller block with --block-bits",
			bits, pool)
	}
	taken = slices.DeleteFunc(taken, func(t netip.Prefix) bool { return !slices.ContainsFunc(pool, t.Overlaps) })
	slices.SortFunc(taken, netip.Prefix.Compare)
	return netip.Prefix{}, fmt.Errorf("no free /%d in the pool %v: %v are reserved for Docker or already in use; set a different --pool",
		bits, pool, slices.Compact(taken))
}

// HostPrefixes lists the networks in this machine's addresses and routes, which blocks must not overlap. It omits
// default routes, this instance's bridges and overlay, and the routes to peers.
func (m *Manager) HostPrefixes() ([]netip.Prefix, error) {
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list the host's links: %w", err)
	}
	ours, isBridge := map[int]bool{}, map[int]bool{}
	for _, l := range links {
		isBridge[l.Attrs().Index] = l.Type() == "bridge"
		if _, ok := m.bridgeOf(l); ok || l.Attrs().Name == m.overlayLink() {
			ours[l.Attrs().Index] = true
		}
	}
	var out []netip.Prefix
	add := func(index int, n *net.IPNet) {
		if p := prefixOf(n); p.IsValid() && p.Bits() > 0 && !ours[index] && !p.Addr().IsLoopback() {
			out = append(out, p.Masked())
		}
	}
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	for _, a := range addrs {
		add(a.LinkIndex, a.IPNet)
		if sharedRange.Contains(prefixOf(a.IPNet).Addr()) && !isBridge[a.LinkIndex] {
			add(a.LinkIndex, ipNet(sharedRange))
		}
	}
	routes, err := dumpAll(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the host's routes: %w", err)
	}
	for _, r := range routes {
		if r.Protocol != routeProtocol {
			add(r.LinkIndex, r.Dst)
		}
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out), nil
}

// OwnAddress returns the address at which other machines most likely reach this one. It prefers the IPv4 source address
// toward the internet, then the first IPv4 address, then the same for IPv6. The fallback skips bridges that have only
// containers and virtual machines, such as those of gitopsd and Docker.
func OwnAddress() (netip.Addr, error) {
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list the host's links: %w", err)
	}
	inner, wired := map[int]bool{}, map[int]bool{}
	for _, l := range links {
		inner[l.Attrs().Index] = l.Type() == "bridge"
		wired[l.Attrs().MasterIndex] = wired[l.Attrs().MasterIndex] || l.Type() != "veth" && l.Type() != "tuntap"
	}
	for _, way := range []struct {
		family   int
		internet string // an address for documentation (RFC 5737, RFC 3849)
	}{{netlink.FAMILY_V4, "192.0.2.1"}, {netlink.FAMILY_V6, "2001:db8::1"}} {
		if a := sourceTo(way.internet); a.IsGlobalUnicast() {
			return a, nil
		}
		addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, way.family) })
		if err != nil {
			return netip.Addr{}, fmt.Errorf("list the host's addresses: %w", err)
		}
		for _, a := range addrs {
			if a.Flags&unix.IFA_F_DEPRECATED != 0 { // floating addresses are deprecated, and may move at any time
				continue
			}
			if ip, ok := netip.AddrFromSlice(a.IP); ok && ip.Unmap().IsGlobalUnicast() && (!inner[a.LinkIndex] || wired[a.LinkIndex]) {
				return ip.Unmap(), nil
			}
		}
	}
	return netip.Addr{}, errors.New("this machine has no routable IP address")
}

// sourceTo returns the source address for traffic to ip, or the zero Addr if there is no route. Connecting a UDP socket
// sends nothing.
func sourceTo(ip string) netip.Addr {
	c, err := (&net.Dialer{Control: preferPublicSource}).Dial("udp", net.JoinHostPort(ip, "9"))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	ap, err := netip.ParseAddrPort(c.LocalAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap()
}

// preferPublicSource makes an IPv6 socket avoid temporary addresses, which change daily (RFC 5014).
func preferPublicSource(family, _ string, c syscall.RawConn) error {
	const preferPublic = 2 // IPV6_PREFER_SRC_PUBLIC of linux/in6.h
	if family != "udp6" {
		return nil
	}
	var refused error
	err := c.Control(func(fd uintptr) {
		refused = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic)
	})
	return errors.Join(err, refused)
}

// hardwareAddr derives a MAC address from an IP address, so that neighbors' ARP caches stay valid when another task
// reuses the IP address.
func hardwareAddr(a netip.Addr) net.HardwareAddr {
	b := a.As4()
	return net.HardwareAddr{0x02, 0x42, b[0], b[1], b[2], b[3]}
}

func number(a netip.Addr) uint32 {
	b := a.As4()
	return uint32(b[0])<<24 | uint32(b[1])<<16 | uint32(b[2])<<8 | uint32(b[3])
}

func address(n uint32) netip.Addr {
	return netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)})
}

func lastAddr(p netip.Prefix) netip.Addr {
	return address(number(p.Masked().Addr()) | uint32(uint64(1)<<(32-p.Bits())-1))
}

// prefixOf converts; an invalid Prefix for nil and for IPv6.
func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	a, ok := netip.AddrFromSlice(n.IP.To4())
	ones, size := n.Mask.Size()
	if !ok || size != 32 {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a, ones)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}

// listAddrs returns the first IPv4 address of each link that has one, by its index. The kernel can only dump them all.
func listAddrs() (map[int]netip.Prefix, error) {
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	first := map[int]netip.Prefix{}
	for _, a := range addrs {
		if !first[a.LinkIndex].IsValid() {
			first[a.LinkIndex] = prefixOf(a.IPNet)
		}
	}
	return first, nil
}
