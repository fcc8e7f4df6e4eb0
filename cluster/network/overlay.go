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

// This file is the way between nodes. A node has a route to the block of each other one: through the overlay's link, or for [Routes] through the other
// node's own address. What may pass there is decided in our nftables table (rules.go), by network.

// Overlay is how packets get from node to node.
type Overlay string

// The overlays. All nodes of a cluster have the same one.
const (
	// WireGuard encrypts. Where the kernel lacks it, the keeper does it (package tunnel).
	WireGuard Overlay = "wireguard"
	// VXLAN wraps packets and does not encrypt them. Whoever can send to the nodes' port can forge: for trusted networks.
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
	Key   string       // what PublicKey gives there; Routes needs none
	// Subnets are the parts of Block that networks have there, by network ID.
	Subnets map[string]netip.Prefix
	// Hosts are the addresses of its tasks on the other networks, by network ID: those that have the same subnet on all nodes, because somebody chose it.
	Hosts map[string][]netip.Addr
	// MeshHosts are like Hosts, for networks that are not on this node. Only the routing mesh uses them.
	MeshHosts []netip.Addr
	// IPv6 has the IPv6 addresses of its tasks by network ID. The overlay [Routes] does not carry them.
	IPv6 map[string][]netip.Addr
}

// ranges are all addresses of the peer's tasks. They are the peer's alone.
func (p Peer) ranges() []netip.Prefix {
	out := []netip.Prefix{p.Block}
	for _, id := range sortedKeys(p.Hosts) {
		for _, a := range p.Hosts[id] {
			out = append(out, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	for _, a := range p.MeshHosts {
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

// SetPeers makes the other nodes, all of them, be as given: the tasks of a network that is here and there reach each other, and no others do. Without any the
// overlay goes.
//
// It is idempotent, and costs nothing when nothing changed. Until it was called the first time, what an earlier run left stays. A peer that makes no sense is left
// out; the error says so, after the rest was done. The same peers give the same error, so the caller may compare.
func (m *Manager) SetPeers(ctx context.Context, peers []Peer) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	accepted, refused := m.accept(peers)
	if m.met && m.joined && reflect.DeepEqual(accepted, m.peers) {
		return refused
	}
	before, earlier := m.parts(), m.peers
	if !m.joined {
		before, earlier = nil, nil // an earlier run, or one that failed, may have left others
	}
	m.peers, m.met = accepted, true
	// First the rules: nothing may pass that they would refuse.
	err := m.apply()
	if err == nil {
		err = m.join(true)
	}
	err = errors.Join(err, m.answerFor(earlier), m.routeTasks(before))
	if !reflect.DeepEqual(m.remoteIPv6(), m.ipv6.remote) {
		err = errors.Join(err, m.applyIPv6())
	}
	m.joined = err == nil
	return errors.Join(refused, err)
}

// accept sorts peers by node, and refuses what would lead elsewhere than to the peer's own tasks.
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
	problems = append(problems, m.acceptHosts(out)...)
	problems = append(problems, acceptMeshHosts(out)...)
	return out, errors.Join(problems...)
}

// acceptHosts leaves of the peers' single addresses those that lead to tasks of a network that is here, each to one peer.
func (m *Manager) acceptHosts(peers []Peer) (problems []error) {
	owner := map[netip.Addr]string{}
	for i := range peers {
		p := &peers[i]
		given := p.Hosts
		p.Hosts = nil
		for _, id := range sortedKeys(given) {
			b, here := m.networks[id]
			if !here {
				continue // nobody here is on it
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

// hosts are the addresses on other nodes that a network leads to one by one.
func hosts(peers []Peer, network string) (out []netip.Addr) {
	for _, p := range peers {
		out = append(out, p.Hosts[network]...)
	}
	return out
}

// answerFor has this node's bridges answer for tasks of their subnets that are on other nodes: those here look for them on their own link. Who talked to one of them
// while it was here is told that it is not; the peers as they were before say which were not.
func (m *Manager) answerFor(earlier []Peer) error {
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

// announce tells all who are on a bridge that it has these addresses now: else they would send to where the addresses were for up to a minute. It is the announcement
// of RFC 5227, section 3.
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
	everybody := unix.SockaddrLinklayer{Protocol: arp, Ifindex: b.index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	own := hardwareAddr(b.Gateway)
	for _, a := range addrs {
		// Ethernet, IPv4, their lengths, a request; sender and target.
		packet := slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, 1}, own, a.AsSlice(), make([]byte, 6), a.AsSlice())
		if err := unix.Sendto(fd, packet, 0, &everybody); err != nil {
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

// join brings the overlay's link and routes to what the peers ask for. changed says that they are not those of the last time.
func (m *Manager) join(changed bool) error {
	if len(m.peers) == 0 || m.cfg.Overlay == Routes {
		return errors.Join(m.routeBlocks(0, 0), m.unlink())
	}
	l, fresh, err := m.ensureOverlay()
	if err == nil && (changed || fresh) {
		err = m.tellOverlay(l)
	}
	if err != nil {
		return err
	}
	return m.routeBlocks(l.Attrs().Index, l.Attrs().MTU)
}

// unlink removes the overlay's link, and the keeper's part of it.
func (m *Manager) unlink() error {
	// First the file, so that the keeper does not miss the link.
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

// ensureOverlay makes the overlay's link, or sets an existing one right. fresh says that it was made.
func (m *Manager) ensureOverlay() (l netlink.Link, fresh bool, err error) {
	key, err := m.privateKey()
	if err != nil {
		return nil, false, err
	}
	name, mtu, own := m.overlayLink(), m.mtu(), endOf(key.PublicKey().String())
	l, err = netlink.LinkByName(name)
	if err == nil && !m.fits(l, own) {
		if err := m.unlink(); err != nil {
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

// fits tells whether a link can be the overlay as it is configured. Userspace WireGuard stays until the machine restarts, when its kernel has learnt it meanwhile.
func (m *Manager) fits(l netlink.Link, own net.HardwareAddr) bool {
	switch l := l.(type) {
	case *netlink.Wireguard, *netlink.Tuntap:
		return m.cfg.Overlay == WireGuard
	case *netlink.Vxlan:
		return m.cfg.Overlay == VXLAN && l.Port == int(m.cfg.Port) && slices.Equal(l.HardwareAddr, own)
	}
	return false
}

// vxlanID is that of all our links: the port tells apart who is meant.
const vxlanID = 1

func (m *Manager) addOverlay(mtu int, own net.HardwareAddr) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = m.overlayLink(), mtu
	var err error
	if m.cfg.Overlay == VXLAN {
		attrs.HardwareAddr = own
		err = netlink.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, VxlanId: vxlanID, Port: int(m.cfg.Port), Learning: false})
	} else if err = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs}); errors.Is(err, unix.EOPNOTSUPP) {
		// The link is ours, and stays while the keeper is not there; the keeper only opens it.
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

// tellOverlay tells the overlay's link which peer is where.
func (m *Manager) tellOverlay(l netlink.Link) error {
	switch l.(type) {
	case *netlink.Vxlan:
		return m.tellVXLAN(l)
	case *netlink.Tuntap:
		return m.tellKeeper()
	}
	return m.tellKernel()
}

// endOf is the hardware address of a node's end of the VXLAN. Nodes need not tell each other: it follows from the key.
func endOf(key string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(key))
	return net.HardwareAddr{0x02, sum[0], sum[1], sum[2], sum[3], sum[4]}
}

// tellVXLAN sets which machine has which hardware address, and which peer's address has it. Nothing is learnt from packets.
func (m *Manager) tellVXLAN(l netlink.Link) error {
	index := l.Attrs().Index
	want := map[string]netlink.Neigh{}
	key := func(n netlink.Neigh) string { return fmt.Sprint(n.Family, n.HardwareAddr, n.IP) }
	for _, p := range m.peers {
		// The route to a block leads to its first address, which is nobody's, and which only this table resolves.
		for _, n := range []netlink.Neigh{
			{LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT, IP: p.Addr.AsSlice(), HardwareAddr: endOf(p.Key)},
			{LinkIndex: index, Family: unix.AF_INET, State: netlink.NUD_PERMANENT, IP: p.Block.Addr().AsSlice(), HardwareAddr: endOf(p.Key)},
		} {
			want[key(n)] = n
		}
	}
	for _, family := range []int{unix.AF_BRIDGE, unix.AF_INET} {
		have, err := whole(func() ([]netlink.Neigh, error) { return netlink.NeighList(index, family) })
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

// Routes of ours carry a protocol number that nobody else has, and a metric that follows from our name: two agents on one machine each know their own.
const routeProtocol = 74

func (m *Manager) metric() int {
	sum := sha256.Sum256([]byte(m.cfg.Name))
	return 1<<16 | int(sum[0])<<8 | int(sum[1])
}

// routeBlocks makes the routes to the peers' blocks, and to what tasks they have elsewhere, be right: through the link, or through the peers' own addresses when there is none.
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

// routes lists ours in a network namespace, or those through one link of it.
func (m *Manager) routes(h *netlink.Handle, link int) ([]netlink.Route, error) {
	filter := &netlink.Route{Protocol: routeProtocol, Priority: m.metric(), LinkIndex: link}
	mask := netlink.RT_FILTER_PROTOCOL | netlink.RT_FILTER_PRIORITY
	if link != 0 {
		mask |= netlink.RT_FILTER_OIF
	}
	out, err := whole(func() ([]netlink.Route, error) { return h.RouteListFiltered(netlink.FAMILY_V4, filter, mask) })
	if err != nil {
		return nil, fmt.Errorf("list the routes to other nodes: %w", err)
	}
	return out, nil
}

// setRoutes makes our routes in a network namespace, or those through one link of it, be the wanted ones. What is right already is not touched.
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
		// One to the same addresses was replaced.
		if slices.ContainsFunc(want, func(w netlink.Route) bool { return prefixOf(w.Dst) == prefixOf(r.Dst) }) {
			continue
		}
		if err := h.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("remove the route to %s: %w", r.Dst, err))
		}
	}
	return errors.Join(errs...)
}

// routeTask gives a task the routes to a network's parts on other nodes, through its interface on that network. The interface with the default route needs none.
func (m *Manager) routeTask(h *netlink.Handle, l netlink.Link, gateway netip.Addr, parts []netip.Prefix) error {
	index := l.Attrs().Index
	all, err := whole(func() ([]netlink.Route, error) { return h.RouteList(l, netlink.FAMILY_V4) })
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

// routeTasks brings the routes up to date in the tasks on networks whose parts are not as before. nil = all networks.
func (m *Manager) routeTasks(before map[string][]netip.Prefix) error {
	now := m.parts()
	changed := func(id string) bool { return before == nil || !slices.Equal(before[id], now[id]) }
	if !slices.ContainsFunc(sortedKeys(m.networks), changed) {
		return nil
	}
	links, err := whole(netlink.LinkList)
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
