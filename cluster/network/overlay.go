package network

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file connects nodes. A node has a route to every other node's block, through the overlay link or, with [Routes],
// through that node's own address. The nftables table (rules.go) filters this traffic by network.

// Overlay is how packets get from node to node.
type Overlay string

// The overlays. All nodes of a cluster have the same one.
const (
	// WireGuard encrypts. Where the kernel lacks it, the keeper does it (package tunnel).
	WireGuard Overlay = "wireguard"
	// VXLAN encapsulates packets without encryption. Any host that can reach the port can forge packets, so use it only
	// on trusted networks.
	VXLAN Overlay = "vxlan"
	// Routes sends packets as they are, for nodes on one trusted network segment: each must reach the others without a router between.
	Routes Overlay = "routes"
)

// DefaultPort is the UDP port of the overlay.
const DefaultPort = 7442

// overhead is how many bytes each packet grows by on its way. WireGuard: 40 for IPv6, 8 for UDP, 32 of its own. VXLAN: 20 for IPv4, 8 for UDP, 8 of its
// own and 14 of Ethernet.
var overhead = map[Overlay]int{WireGuard: 80, VXLAN: 50, Routes: 0}

// Peer is another node.
type Peer struct {
	Node  string       // its id
	Addr  netip.Addr   // that this node reaches it at
	Block netip.Prefix // addresses of its tasks. Blocks of two nodes do not overlap
	Key   string       // the node's PublicKey; unused with Routes
	// Subnets are the parts of Block that networks have there, by network ID.
	Subnets map[string]netip.Prefix
	// Hosts are the addresses of its tasks on networks with a user-defined subnet, by network ID. Those have the same
	// subnet on all nodes.
	Hosts map[string][]netip.Addr
	// MeshHosts are like Hosts, for networks that are not on this node. Only the routing mesh uses them.
	MeshHosts []netip.Addr
	// PublicMesh, if valid, is the [PublicMeshAddr] of Block.
	PublicMesh netip.Addr
	// IPv6 has the IPv6 addresses of its tasks by network ID. The overlay [Routes] does not carry them.
	IPv6 map[string][]netip.Addr
}

// ranges returns all IPv4 addresses of the peer's tasks and of its mesh. No other peer has them.
func (p Peer) ranges() []netip.Prefix {
	out := []netip.Prefix{p.Block}
	for _, id := range sortedKeys(p.Hosts) {
		for _, a := range p.Hosts[id] {
			out = append(out, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	for _, a := range slices.Concat(p.MeshHosts, p.meshAddrs()[1:]) {
		out = append(out, netip.PrefixFrom(a, a.BitLen()))
	}
	return out
}

// allowed returns the ranges and the IPv6 addresses.
func (p Peer) allowed() []netip.Prefix {
	out := p.ranges()
	for _, id := range sortedKeys(p.IPv6) {
		for _, a := range p.IPv6[id] {
			out = append(out, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return out
}

// SetPeers replaces the set of other nodes. Tasks on the same network then reach each other across nodes, and no others
// do. Without peers, the overlay is removed.
//
// It is idempotent, and does nothing if nothing has changed. The configuration of an earlier run stays until the first
// call. An invalid peer is skipped and reported in the error, after the others are applied. The same peers give the
// same error, so the caller may compare errors.
func (m *Manager) SetPeers(ctx context.Context, peers []Peer) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	accepted, refused := m.accept(peers)
	if m.peersSet && m.peersApplied && reflect.DeepEqual(accepted, m.peers) {
		return refused
	}
	before, earlier := m.parts(), m.peers
	if !m.peersApplied {
		before, earlier = nil, nil // an earlier or failed run may have left other routes
	}
	m.peers, m.peersSet = accepted, true
	// Apply the rules first, so that the new routes carry nothing that they forbid.
	err := m.apply()
	if err == nil {
		err = m.applyOverlay(true)
	}
	proxyErr := m.proxyRemoteHosts(earlier)
	routeErr := m.routeTasks(before)
	err = errors.Join(err, proxyErr, routeErr)
	if !reflect.DeepEqual(m.remoteIPv6(), m.ipv6.remote) {
		ipv6Err := m.applyIPv6()
		err = errors.Join(err, ipv6Err)
	}
	m.peersApplied = err == nil
	return errors.Join(refused, err)
}

// accept sorts peers by node, and rejects those whose routes would lead anywhere but to their own tasks.
func (m *Manager) accept(peers []Peer) (out []Peer, err error) {
	var problems []error
	sorted := slices.SortedFunc(slices.Values(peers), func(a, b Peer) int { return cmp.Compare(a.Node, b.Node) })
	for _, p := range sorted {
		other := slices.IndexFunc(out, func(o Peer) bool { return o.Block.Overlaps(p.Block) || o.Node == p.Node })
		var why string
		switch {
		case !p.Addr.IsValid() || p.Addr.IsUnspecified():
			why = "it has no address"
		case !p.Addr.Unmap().Is4() && m.cfg.Overlay != WireGuard:
			why = fmt.Sprintf("its address %s is not IPv4, which overlay %s requires; use --overlay %s",
				p.Addr, m.cfg.Overlay, WireGuard)
		case p.Block.Contains(p.Addr.Unmap()):
			why = fmt.Sprintf("its address %s is in its own block %s; set a different --pool", p.Addr, p.Block)
		case !p.Block.IsValid() || !p.Block.Addr().Is4() || p.Block.Masked() != p.Block:
			why = fmt.Sprintf("its block %s is not an IPv4 network", p.Block)
		case other >= 0:
			why = fmt.Sprintf("its block %s overlaps %s of node %s", p.Block, out[other].Block, out[other].Node)
		case m.cfg.Overlay != Routes:
			same := slices.IndexFunc(out, func(o Peer) bool { return o.Key == p.Key })
			if _, err := parseKey(p.Key); err != nil {
				why = "its public key is invalid: " + err.Error()
			} else if same >= 0 {
				why = fmt.Sprintf("it has the key of node %s (cloned machine?); delete its %s and restart it",
					out[same].Node, filepath.Base(m.keyFile()))
			}
		}
		if why != "" {
			problems = append(problems, fmt.Errorf("tasks on node %s are unreachable: %s", p.Node, why))
			continue
		}
		p.Addr, p.Subnets = p.Addr.Unmap(), maps.Clone(p.Subnets)
		for _, id := range sortedKeys(p.Subnets) {
			if s := p.Subnets[id]; !inside(s, p.Block) {
				problems = append(problems, fmt.Errorf("tasks of network %s on node %s are unreachable: its subnet %s is not in the node's block %s",
					id, p.Node, s, p.Block))
				delete(p.Subnets, id)
			}
		}
		out = append(out, p)
	}
	dropCoveredPublicMesh(out)
	problems = append(problems, m.acceptHosts(out)...)
	problems = append(problems, acceptMeshHosts(out)...)
	return out, errors.Join(problems...)
}

// acceptHosts keeps only the host routes that lead to tasks of a local network, each to a single peer.
func (m *Manager) acceptHosts(peers []Peer) (problems []error) {
	owner := map[netip.Addr]string{}
	for i := range peers {
		p := &peers[i]
		given := p.Hosts
		p.Hosts = nil
		for _, id := range sortedKeys(given) {
			b, here := m.networks[id]
			if !here {
				continue // the network is not on this node
			}
			var led []netip.Addr
			for _, a := range slices.SortedFunc(slices.Values(given[id]), netip.Addr.Compare) {
				block := slices.IndexFunc(peers, func(o Peer) bool { return o.Block.Contains(a) })
				var why string
				switch {
				case !b.Subnet.Contains(a) || a == b.Gateway:
					why = fmt.Sprintf("it is not a valid task address in %s", b.Subnet)
				case block >= 0:
					why = fmt.Sprintf("it is in the block %s of node %s; give the network another subnet (ipam)", peers[block].Block, peers[block].Node)
				case owner[a] != "":
					why = fmt.Sprintf("node %s also uses this address", owner[a])
				}
				if why != "" {
					problems = append(problems, fmt.Errorf("the task at %s of network %s on node %s is unreachable: %s",
						a, id, p.Node, why))
					continue
				}
				owner[a], led = p.Node, append(led, a)
			}
			if led != nil {
				if p.Hosts == nil {
					p.Hosts = map[string][]netip.Addr{}
				}
				p.Hosts[id] = led
			}
		}
	}
	return problems
}

// hosts returns a network's addresses on other nodes that need host routes.
func hosts(peers []Peer, network string) (out []netip.Addr) {
	for _, p := range peers {
		out = append(out, p.Hosts[network]...)
	}
	return out
}

// proxyRemoteHosts enables proxy ARP on bridges whose subnet has tasks on other nodes, because local tasks treat those
// as on-link. It announces the addresses that were not remote in earlier, because they may have moved away from this
// node.
func (m *Manager) proxyRemoteHosts(earlier []Peer) error {
	var errs []error
	for _, id := range sortedKeys(m.networks) {
		now := hosts(m.peers, id)
		if len(now) == 0 {
			continue
		}
		if err := enableProxyARP(m.networks[id].link); err != nil {
			errs = append(errs, fmt.Errorf("enable proxy ARP on network %s: %w", id, err))
		}
		was := hosts(earlier, id)
		if err := announce(m.networks[id], slices.DeleteFunc(now, func(a netip.Addr) bool { return slices.Contains(was, a) })); err != nil {
			errs = append(errs, fmt.Errorf("announce moved addresses on network %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}

// announce sends gratuitous ARP for the addresses from the bridge (RFC 5227, section 3). Otherwise tasks would use the
// old MAC addresses for up to a minute.
func announce(b bridge, addrs []netip.Addr) error {
	if len(addrs) == 0 {
		return nil
	}
	arp := binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, unix.ETH_P_ARP)) // in network order
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open a socket for ARP: %w", err)
	}
	defer unix.Close(fd)
	broadcast := unix.SockaddrLinklayer{Protocol: arp, Ifindex: b.index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	own := hardwareAddr(b.Gateway)
	for _, a := range addrs {
		// Ethernet, IPv4, their lengths, a request; sender and target.
		packet := slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, 1}, own, a.AsSlice(), make([]byte, 6), a.AsSlice())
		if err := unix.Sendto(fd, packet, 0, &broadcast); err != nil {
			return fmt.Errorf("announce %s on %s: %w", a, b.link, err)
		}
	}
	return nil
}

func inside(p, whole netip.Prefix) bool {
	return p.IsValid() && p.Masked() == p && p.Bits() >= whole.Bits() && whole.Contains(p.Addr())
}

// parts returns what tasks reach through each network's gateway, sorted: its subnets on other
// nodes and its virtual IPs.
func (m *Manager) parts() map[string][]netip.Prefix {
	out := map[string][]netip.Prefix{}
	for _, p := range m.peers {
		for id, s := range p.Subnets {
			out[id] = append(out[id], s)
		}
	}
	for _, vip := range m.balancing.VirtualIPs {
		out[vip.Network] = append(out[vip.Network], netip.PrefixFrom(vip.Addr, vip.Addr.BitLen()))
	}
	m.addMeshRoutes(out)
	for _, parts := range out {
		slices.SortFunc(parts, netip.Prefix.Compare)
	}
	return out
}

func (m *Manager) overlayLink() string { return m.cfg.Name + "-overlay" }

// applyOverlay reconciles the overlay link and routes with the peers. changed is true if the peers differ from the last
// call.
func (m *Manager) applyOverlay(changed bool) error {
	if len(m.peers) == 0 || m.cfg.Overlay == Routes {
		routeErr := m.routeBlocks(0, 0)
		removeErr := m.removeOverlay()
		return errors.Join(routeErr, removeErr)
	}
	l, fresh, err := m.ensureOverlay()
	if err == nil && (changed || fresh) {
		err = m.configurePeers(l)
	}
	if err != nil {
		return err
	}
	return m.routeBlocks(l.Attrs().Index, l.Attrs().MTU)
}

// removeOverlay removes the overlay link and the keeper's tunnel file.
func (m *Manager) removeOverlay() error {
	// Remove the file first, so that the keeper does not report a missing link.
	if err := os.Remove(m.TunnelFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the tunnel configuration: %w", err)
	}
	l, err := netlink.LinkByName(m.overlayLink())
	if err == nil {
		err = netlink.LinkDel(l)
	}
	if err != nil && !gone(err) {
		return fmt.Errorf("delete link %s: %w", m.overlayLink(), err)
	}
	return nil
}

// ensureOverlay creates the overlay link, or corrects drift in an existing one. fresh reports whether it was created.
func (m *Manager) ensureOverlay() (l netlink.Link, fresh bool, err error) {
	key, err := m.privateKey()
	if err != nil {
		return nil, false, err
	}
	name, mtu, own := m.overlayLink(), m.mtu(), vtepMAC(key.PublicKey().String())
	l, err = netlink.LinkByName(name)
	if err == nil && !m.matchesOverlay(l, own) {
		if err := m.removeOverlay(); err != nil {
			return nil, false, fmt.Errorf("recreate the overlay: %w", err)
		}
		l, err = netlink.LinkByName(name)
	}
	if gone(err) {
		fresh = true
		if err = m.addOverlay(mtu, own); err != nil {
			return nil, false, err
		}
		l, err = netlink.LinkByName(name)
	}
	if err != nil {
		return nil, false, fmt.Errorf("find link %s: %w", name, err)
	}
	if alias := m.cfg.Name + " overlay"; l.Attrs().Alias != alias {
		if err := netlink.LinkSetAlias(l, alias); err != nil {
			return nil, false, fmt.Errorf("set the alias of %s: %w", name, err)
		}
	}
	if l.Attrs().MTU != mtu {
		if err := netlink.LinkSetMTU(l, mtu); err != nil {
			return nil, false, fmt.Errorf("set the MTU of %s to %d: %w", name, mtu, err)
		}
		l.Attrs().MTU = mtu
	}
	if err := disableUnusedIPv6(l); err != nil {
		return nil, false, err
	}
	// The mesh forwards 127.0.0.1 too. overlayGuard drops what peers send to local addresses.
	if err := writeSysctl("net.ipv4.conf."+name+".route_localnet", "1"); err != nil {
		return nil, false, err
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(l); err != nil {
			return nil, false, fmt.Errorf("bring up %s: %w", name, err)
		}
	}
	return l, fresh, nil
}

// matchesOverlay reports whether a link suits the configured overlay. Userspace WireGuard stays in use until a reboot,
// even if the kernel has gained WireGuard meanwhile.
func (m *Manager) matchesOverlay(l netlink.Link, own net.HardwareAddr) bool {
	switch l := l.(type) {
	case *netlink.Wireguard, *netlink.Tuntap:
		return m.cfg.Overlay == WireGuard
	case *netlink.Vxlan:
		return m.cfg.Overlay == VXLAN && l.Port == int(m.cfg.Port) && slices.Equal(l.HardwareAddr, own)
	}
	return false
}

// vxlanID is the VNI of every instance. Instances differ by UDP port.
const vxlanID = 1

func (m *Manager) addOverlay(mtu int, own net.HardwareAddr) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = m.overlayLink(), mtu
	var err error
	if m.cfg.Overlay == VXLAN {
		attrs.HardwareAddr = own
		err = netlink.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, VxlanId: vxlanID, Port: int(m.cfg.Port), Learning: false})
	} else if err = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs}); errors.Is(err, unix.EOPNOTSUPP) {
		// The agent owns the TUN device, so it persists while the keeper is down. The keeper only opens it.
		err = netlink.LinkAdd(&netlink.Tuntap{LinkAttrs: attrs, Mode: netlink.TUNTAP_MODE_TUN, Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR})
		if err != nil {
			err = fmt.Errorf("the kernel has neither WireGuard nor TUN (%w); load one of the modules, or use --overlay %s",
				err, VXLAN)
		}
	}
	if err != nil && !errors.Is(err, os.ErrExist) {
		return fmt.Errorf("add link %s for the overlay %s: %w", attrs.Name, m.cfg.Overlay, err)
	}
	return nil
}

// configurePeers configures the peers of the overlay link.
func (m *Manager) configurePeers(l netlink.Link) error {
	switch l.(type) {
	case *netlink.Vxlan:
		return m.configureVXLAN(l)
	case *netlink.Tuntap:
		return m.writeTunnelFile()
	}
	return m.configureKernelWireGuard()
}

// vtepMAC returns the MAC address of a node's VXLAN endpoint. It is derived from the public key, so nodes need not
// exchange it.
func vtepMAC(key string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(key))
	return net.HardwareAddr{0x02, sum[0], sum[1], sum[2], sum[3], sum[4]}
}

// configureVXLAN sets a static FDB entry and a static neighbor entry for each peer. MAC learning is off.
func (m *Manager) configureVXLAN(l netlink.Link) error {
	index := l.Attrs().Index
	want := map[string]netlink.Neigh{}
	key := func(n netlink.Neigh) string { return fmt.Sprint(n.Family, n.HardwareAddr, n.IP) }
	for _, p := range m.peers {
		// The next hop for a block is its first address. No interface has that address, and only this entry resolves
		// it.
		for _, n := range []netlink.Neigh{
			{LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT, IP: p.Addr.AsSlice(), HardwareAddr: vtepMAC(p.Key)},
			{LinkIndex: index, Family: unix.AF_INET, State: netlink.NUD_PERMANENT, IP: p.Block.Addr().AsSlice(), HardwareAddr: vtepMAC(p.Key)},
		} {
			want[key(n)] = n
		}
	}
	for _, family := range []int{unix.AF_BRIDGE, unix.AF_INET} {
		have, err := dumpAll(func() ([]netlink.Neigh, error) { return netlink.NeighList(index, family) })
		if err != nil {
			return fmt.Errorf("list the peers of %s: %w", l.Attrs().Name, err)
		}
		for _, n := range have {
			n.Family = family
			if _, ok := want[key(n)]; ok || n.State&netlink.NUD_PERMANENT == 0 {
				delete(want, key(n))
				continue
			}
			if err := netlink.NeighDel(&n); err != nil && !gone(err) {
				return fmt.Errorf("remove peer %s from %s: %w", n.IP, l.Attrs().Name, err)
			}
		}
	}
	for _, k := range sortedKeys(want) {
		n := want[k]
		if err := netlink.NeighSet(&n); err != nil {
			return fmt.Errorf("add peer %s to %s: %w", n.IP, l.Attrs().Name, err)
		}
	}
	return nil
}

// Our routes have a private protocol number, and a metric derived from the instance name. Two agents on one machine can
// therefore tell their routes apart.
const routeProtocol = 74

func (m *Manager) metric() int {
	sum := sha256.Sum256([]byte(m.cfg.Name))
	return 1<<16 | int(sum[0])<<8 | int(sum[1])
}

// routeBlocks reconciles the routes to the peers' blocks and host addresses. They use the overlay link, or the peers'
// own addresses if there is none.
func (m *Manager) routeBlocks(link, linkMTU int) error {
	var want []netlink.Route
	for _, p := range m.peers {
		for _, to := range p.ranges() {
			r := netlink.Route{Dst: ipNet(to), LinkIndex: link, MTU: m.routeMTU(p.Node, linkMTU)}
			switch m.cfg.Overlay {
			case Routes:
				r.Gw = p.Addr.AsSlice()
			case VXLAN:
				r.Gw, r.Flags = p.Block.Addr().AsSlice(), int(netlink.FLAG_ONLINK)
			default:
				r.Scope = netlink.SCOPE_LINK
			}
			want = append(want, r)
		}
	}
	err := m.setRoutes(&netlink.Handle{}, 0, want)
	if err != nil && m.cfg.Overlay == Routes && errors.Is(err, unix.ENETUNREACH) {
		err = fmt.Errorf("%w: overlay %s requires all nodes on one network segment; use --overlay %s",
			err, Routes, WireGuard)
	}
	return err
}

// routes lists our routes in a network namespace, or only those through one link.
func (m *Manager) routes(h *netlink.Handle, link int) ([]netlink.Route, error) {
	filter := &netlink.Route{Protocol: routeProtocol, Priority: m.metric(), LinkIndex: link}
	mask := netlink.RT_FILTER_PROTOCOL | netlink.RT_FILTER_PRIORITY
	if link != 0 {
		mask |= netlink.RT_FILTER_OIF
	}
	out, err := dumpAll(func() ([]netlink.Route, error) { return h.RouteListFiltered(netlink.FAMILY_V4, filter, mask) })
	if err != nil {
		return nil, fmt.Errorf("list the routes to other nodes: %w", err)
	}
	return out, nil
}

// setRoutes reconciles our routes in a network namespace, or only those through one link. It leaves correct routes
// untouched.
func (m *Manager) setRoutes(h *netlink.Handle, link int, want []netlink.Route) error {
	have, err := m.routes(h, link)
	if err != nil {
		return err
	}
	same := func(a, b netlink.Route) bool {
		sameHop := a.Gw.Equal(b.Gw) && (b.LinkIndex == 0 || a.LinkIndex == b.LinkIndex)
		return sameHop && a.MTU == b.MTU && prefixOf(a.Dst) == prefixOf(b.Dst)
	}
	var errs []error
	for _, w := range want {
		if slices.ContainsFunc(have, func(r netlink.Route) bool { return same(r, w) }) {
			continue
		}
		w.Protocol, w.Priority = routeProtocol, m.metric()
		if err := h.RouteReplace(&w); err != nil {
			errs = append(errs, fmt.Errorf("add the route to %s: %w", w.Dst, err))
		}
	}
	for _, r := range have {
		// A wanted route with the same destination has replaced it.
		if slices.ContainsFunc(want, func(w netlink.Route) bool { return prefixOf(w.Dst) == prefixOf(r.Dst) }) {
			continue
		}
		if err := h.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("remove the route to %s: %w", r.Dst, err))
		}
	}
	return errors.Join(errs...)
}

// routeTask adds a task's routes to a network's subnets on other nodes, through its interface on that network. The
// interface with the default route needs none.
func (m *Manager) routeTask(h *netlink.Handle, l netlink.Link, gateway netip.Addr, parts []netip.Prefix) error {
	index := l.Attrs().Index
	all, err := dumpAll(func() ([]netlink.Route, error) { return h.RouteList(l, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	if slices.ContainsFunc(all, func(r netlink.Route) bool { return r.Dst == nil || prefixOf(r.Dst).Bits() == 0 }) {
		parts = nil
	}
	var want []netlink.Route
	for _, p := range parts {
		want = append(want, netlink.Route{Dst: ipNet(p), Gw: gateway.AsSlice(), LinkIndex: index})
	}
	for _, r := range all {
		isVIP := r.Protocol == routeProtocol && prefixOf(r.Dst).IsSingleIP()
		if isVIP && !m.balancingSet.Load() { // left by an earlier run
			want = append(want, r)
		}
	}
	return m.setRoutes(h, index, want)
}

// routeTasks updates the routes of tasks on networks whose remote subnets differ from before. A nil before means all
// networks.
func (m *Manager) routeTasks(before map[string][]netip.Prefix) error {
	now := m.parts()
	changed := func(id string) bool { return before == nil || !slices.Equal(before[id], now[id]) }
	if !slices.ContainsFunc(sortedKeys(m.networks), changed) {
		return nil
	}
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	var errs []error
	for _, l := range links {
		v, ours := m.parseVeth(l)
		b, known := m.networks[v.Network]
		if !ours || !known || !changed(v.Network) || !m.pinned(v.task) {
			continue
		}
		if err := m.routeEndpoint(v, b.Gateway, now[v.Network]); err != nil {
			errs = append(errs, fmt.Errorf("update the routes of task %s on network %s: %w", v.task, v.Network, err))
		}
	}
	return errors.Join(errs...)
}

func (m *Manager) routeEndpoint(v vethOf, gateway netip.Addr, parts []netip.Prefix) error {
	ns, err := os.Open(m.pin(v.task))
	if err != nil {
		return err
	}
	defer ns.Close()
	h, err := netlink.NewHandleAt(nsHandle(ns), unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink in its namespace: %w", err)
	}
	defer h.Close()
	l, err := h.LinkByName(v.Name)
	if gone(err) {
		return nil // it is being attached or detached
	}
	if err != nil {
		return err
	}
	return m.routeTask(h, l, gateway, parts)
}
