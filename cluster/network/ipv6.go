package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file gives tasks IPv6. Every packet is routed: a task sends to fe80::1 on its bridge, and the node has a route
// to each address. Subnets therefore need no division among nodes. A node on which no task has IPv6 is left untouched.

// IPv6 is the IPv6 configuration of a node's tasks. Those of other nodes are in [Peer.IPv6].
type IPv6 struct {
	Interfaces []IPv6Interface
	// Names maps the IPv4 addresses of tasks and virtual IPs to those that DNS returns for AAAA queries.
	Names      map[netip.Addr]netip.Addr
	VirtualIPs []VirtualIP // only with Network, Addr and Backends
	Separation Separation
	// Listeners has the ports, such as "25/tcp", on which local tasks are to see the addresses of IPv6 clients. Its keys are
	// those of Names.
	Listeners map[netip.Addr][]string
}

// IPv6Interface is the IPv6 address of a local task on one network.
type IPv6Interface struct {
	Task, Name, Network string
	Address             netip.Prefix // with the length of the subnet
	Default             bool         // it has the default route
	// Optional means that it serves only outbound connections, and is left out if the host has no IPv6.
	Optional bool
}

// ipv6State is guarded by Manager.mu.
type ipv6State struct {
	IPv6
	isSet    bool                       // SetIPv6 was called since New
	outbound bool                       // optional interfaces are configured
	failed   bool                       // the last applyIPv6 failed
	refused  []netip.Prefix             // subnets that overlap the host's
	overlap  error                      // describes them
	remote   []remoteIPv6               // as applied last
	wired    map[string][]IPv6Interface // by task

	losesReplies bool // routeReplies has failed
}

type remoteIPv6 struct {
	network string
	addr    netip.Addr
	key     string // of its node
}

// gateway6 is the address of each bridge, and of the overlay, while it carries IPv6.
var gateway6 = netip.MustParsePrefix("fe80::1/64")

// minMTU6 is the least MTU of a link with IPv6.
const minMTU6 = 1280

// SetIPv6 replaces the configuration, also in running tasks. That of an earlier run stays until the first call.
// On a node with peers, call [Manager.SetPeers] first.
func (m *Manager) SetIPv6(ctx context.Context, config IPv6) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ipv6.IPv6, m.ipv6.isSet = config, true
	hadTable, err := m.hasIPv6Table(), m.applyIPv6()
	if err == nil && !hadTable && m.hasIPv6Table() {
		_, err = m.EnsureForwarding(ctx)
	}
	namesErr := m.writeNames()
	return cmp.Or(errors.Join(err, namesErr), m.ipv6.overlap)
}

// checkIPv6 repairs the configuration, and notices that the host has gained IPv6. Its errors are left to SetIPv6,
// because they do not affect IPv4.
func (m *Manager) checkIPv6() {
	wasFailing := m.ipv6.failed
	applyErr := m.applyIPv6()
	namesErr := m.writeNames()
	if err := errors.Join(applyErr, namesErr); err != nil && !wasFailing {
		m.log.Warn("failed to configure IPv6 for tasks", "error", err)
	}
}

func (s *ipv6State) answers() map[netip.Addr]netip.Addr {
	if s.failed {
		return nil
	}
	out := maps.Clone(s.Names)
	maps.DeleteFunc(out, func(_, addr netip.Addr) bool { return s.isRefused(addr) })
	return out
}

// activeIPv6 returns the interfaces to configure.
func (m *Manager) activeIPv6() []IPv6Interface {
	return slices.DeleteFunc(slices.Clone(m.ipv6.Interfaces), func(i IPv6Interface) bool {
		_, isHere := m.networks[i.Network]
		return !isHere || m.ipv6.isRefused(i.Address.Addr()) || i.Optional && !m.ipv6.outbound
	})
}

func (m *Manager) remoteIPv6() (out []remoteIPv6) {
	for _, p := range m.peers {
		for _, id := range sortedKeys(p.IPv6) {
			for _, addr := range p.IPv6[id] {
				if _, isHere := m.networks[id]; isHere && m.cfg.Overlay != Routes && !m.ipv6.isRefused(addr) {
					out = append(out, remoteIPv6{id, addr, p.Key})
				}
			}
		}
	}
	return out
}

func (m *Manager) applyIPv6() (err error) {
	s := &m.ipv6
	if !s.isSet {
		return nil
	}
	s.overlap = m.refuseOverlaps()
	defer func() { s.failed = err != nil }()
	// Once tasks have IPv6, they keep it while the host's route is away.
	s.outbound = s.outbound || len(s.Interfaces) > 0 && m.hasOutboundIPv6()
	local := m.activeIPv6()
	s.remote = m.remoteIPv6()
	if len(local) == 0 && !m.hasIPv6Table() {
		return nil
	}
	if err := m.enableIPv6Forwarding(func() error { return m.writeIPv6Table(local) }); err != nil {
		return err
	}
	m.routeReplies()
	errs := []error{m.routeIPv6(local)}
	s.failed = errs[0] != nil
	byTask := map[string][]IPv6Interface{}
	for task := range s.wired {
		byTask[task] = nil
	}
	for _, i := range local {
		byTask[i.Task] = append(byTask[i.Task], i)
	}
	for _, task := range sortedKeys(byTask) {
		if len(m.veths[task]) > 0 && !reflect.DeepEqual(byTask[task], s.wired[task]) {
			errs = append(errs, m.wireIPv6(task))
		}
	}
	return errors.Join(errs...)
}

// hasOutboundIPv6 reports whether the host has a default route, and links large enough for IPv6.
func (m *Manager) hasOutboundIPv6() bool {
	routes, _ := netlink.RouteListFiltered(netlink.FAMILY_V6, &netlink.Route{}, netlink.RT_FILTER_DST)
	isUsable := func(r netlink.Route) bool { return r.Type == unix.RTN_UNICAST }
	return slices.ContainsFunc(routes, isUsable) && m.mtu() >= minMTU6
}

// refuseOverlaps leaves out the subnets that overlap a network of the host, because routes to them would hide neighbors.
func (m *Manager) refuseOverlaps() error {
	m.ipv6.refused = nil
	if !slices.ContainsFunc(m.ipv6.Interfaces, func(i IPv6Interface) bool { return !i.Optional }) {
		return nil
	}
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V6) })
	overlap := &IPv6Overlap{Networks: map[string]error{}}
	for _, a := range addrs {
		own := anyPrefixOf(a.IPNet)
		for _, i := range m.ipv6.Interfaces {
			if own.Overlaps(i.Address) && !m.ipv6.isRefused(i.Address.Addr()) {
				m.ipv6.refused = append(m.ipv6.refused, i.Address.Masked())
				overlap.Networks[i.Network] = fmt.Errorf(
					"network %s: subnet %s overlaps the host's %s; change it under ipam.config",
					i.Network, i.Address.Masked(), own)
			}
		}
	}
	if len(overlap.Networks) > 0 {
		return overlap
	}
	return err
}

// IPv6Overlap is the error of [Manager.SetIPv6] if only some networks were left without IPv6.
type IPv6Overlap struct{ Networks map[string]error }

func (e *IPv6Overlap) Error() string {
	var errs []error
	for _, id := range sortedKeys(e.Networks) {
		errs = append(errs, e.Networks[id])
	}
	return errors.Join(errs...).Error()
}

func (s *ipv6State) isRefused(addr netip.Addr) bool {
	return slices.ContainsFunc(s.refused, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// routeIPv6 sets the host's routes to local and remote tasks.
func (m *Manager) routeIPv6(local []IPv6Interface) error {
	want, links := map[netip.Prefix]netlink.Route{}, map[string]bool{}
	for _, i := range local {
		b := m.networks[i.Network]
		want[netip.PrefixFrom(i.Address.Addr(), 128)], links[b.link] = netlink.Route{LinkIndex: b.index}, true
	}
	var errs []error
	overlay, err := netlink.LinkByName(m.overlayLink())
	if err == nil && len(m.ipv6.remote) > 0 {
		links[m.overlayLink()] = true
	}
	for _, name := range sortedKeys(links) {
		if err := addGateway6(name); err != nil {
			errs = append(errs, fmt.Errorf("enable IPv6 on %s, which needs an MTU of %d: %w", name, minMTU6, err))
		}
	}
	hops := map[string]net.IP{} // by key
	for i := 0; links[m.overlayLink()] && i < len(m.ipv6.remote); i++ {
		r := m.ipv6.remote[i]
		if m.cfg.Overlay == VXLAN && hops[r.key] == nil { // no interface has this address; only this entry resolves it
			hops[r.key] = append(gateway6.Addr().AsSlice()[:10], vtepMAC(r.key)...)
			errs = append(errs, netlink.NeighSet(&netlink.Neigh{
				LinkIndex: overlay.Attrs().Index, State: netlink.NUD_PERMANENT, IP: hops[r.key], HardwareAddr: vtepMAC(r.key),
			}))
		}
		want[netip.PrefixFrom(r.addr, 128)] = netlink.Route{LinkIndex: overlay.Attrs().Index, Gw: hops[r.key]}
	}
	return errors.Join(append(errs, m.setRoutes6(want))...)
}

// setRoutes6 makes our IPv6 routes in the current network namespace match want.
func (m *Manager) setRoutes6(want map[netip.Prefix]netlink.Route) error {
	have, err := dumpAll(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_V6, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL)
	})
	errs := []error{err}
	for _, r := range have {
		to := anyPrefixOf(r.Dst)
		if w, ok := want[to]; ok && w.LinkIndex == r.LinkIndex && w.Gw.Equal(r.Gw) {
			delete(want, to)
		} else if r.Priority == m.metric() {
			errs = append(errs, netlink.RouteDel(&r))
		}
	}
	for _, to := range slices.SortedFunc(maps.Keys(want), netip.Prefix.Compare) {
		r := want[to]
		r.Dst, r.Protocol, r.Priority = ipNet6(to), routeProtocol, m.metric()
		if err := netlink.RouteReplace(&r); err != nil {
			errs = append(errs, fmt.Errorf("add the route to %s: %w", to, err))
		}
	}
	return errors.Join(errs...)
}

// wireIPv6 sets the addresses and routes in the namespace of an attached task.
func (m *Manager) wireIPv6(task string) error {
	want := slices.DeleteFunc(m.activeIPv6(), func(i IPv6Interface) bool {
		isUnrouted := i.Optional && m.ipv6.failed && !slices.Contains(m.ipv6.wired[task], i) // connections would hang
		return i.Task != task || isUnrouted
	})
	had := m.ipv6.wired[task]
	if len(want)+len(had) == 0 {
		return nil
	}
	err := inNamespace(m.pin(task), false, func(_, _ *os.File) error {
		for _, i := range had {
			if l, err := netlink.LinkByName(i.Name); err == nil && !slices.Contains(want, i) {
				_ = netlink.AddrDel(l, &netlink.Addr{IPNet: ipNet6(i.Address)}) // the task may have removed it
			}
		}
		routes := map[netip.Prefix]netlink.Route{}
		for _, i := range want {
			l, err := addAddress6(i.Name, i.Address, unix.IFA_F_NOPREFIXROUTE)
			if err != nil {
				return fmt.Errorf("add address %s to %s: %w", i.Address, i.Name, err)
			}
			route := netlink.Route{LinkIndex: l.Attrs().Index, Gw: gateway6.Addr().AsSlice()}
			routes[i.Address.Masked()] = route
			if i.Default {
				routes[netip.PrefixFrom(netip.IPv6Unspecified(), 0)] = route
			}
		}
		return m.setRoutes6(routes)
	})
	if err != nil && slices.ContainsFunc(want, func(i IPv6Interface) bool { return !i.Optional }) {
		return fmt.Errorf("configure IPv6: %w", err)
	}
	if m.ipv6.wired == nil {
		m.ipv6.wired = map[string][]IPv6Interface{}
	}
	m.ipv6.wired[task] = want
	if len(want) == 0 {
		delete(m.ipv6.wired, task)
	}
	return nil
}

// enableIPv6 turns IPv6 on for a link that takes neither advertisements nor redirects from its neighbors.
func enableIPv6(link string) error {
	for _, s := range [][2]string{{"accept_ra", "0"}, {"accept_redirects", "0"}, {"accept_dad", "0"}, {"disable_ipv6", "0"}} {
		if err := writeSysctl("net/ipv6/conf/"+link+"/"+s[0], s[1]); err != nil {
			return err
		}
	}
	return nil
}

func addAddress6(link string, address netip.Prefix, flags int) (netlink.Link, error) {
	l, err := netlink.LinkByName(link)
	if err == nil {
		err = enableIPv6(link)
	}
	if err != nil {
		return nil, err
	}
	return l, netlink.AddrReplace(l, &netlink.Addr{IPNet: ipNet6(address), Flags: unix.IFA_F_NODAD | flags})
}

// addGateway6 makes a link of the host an IPv6 router. Tasks ignore a neighbor that does not say that it is one.
func addGateway6(link string) error {
	if _, err := addAddress6(link, gateway6, 0); err != nil {
		return err
	}
	key := "net/ipv6/conf/" + link + "/forwarding"
	if value, _ := readSysctl(key); value == "1" {
		return nil
	}
	return keepAdvertisedRoutes(func() error { return writeSysctl(key, "1") })
}

// disableUnusedIPv6 turns IPv6 off for a link of the host, unless addGateway6 has configured it.
func disableUnusedIPv6(l netlink.Link) error {
	key := "net/ipv6/conf/" + l.Attrs().Name + "/disable_ipv6"
	if value, err := readSysctl(key); value == "1" || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(l, netlink.FAMILY_V6) })
	if err != nil || slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return anyPrefixOf(a.IPNet) == gateway6 }) {
		return err
	}
	return writeSysctl(key, "1")
}

// ipNet6 and anyPrefixOf convert prefixes of both families.
func ipNet6(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func anyPrefixOf(n *net.IPNet) netip.Prefix {
	if n == nil || len(n.Mask) == net.IPv4len {
		return prefixOf(n)
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr, bits)
}
