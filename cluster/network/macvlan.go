package network

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file attaches tasks to a LAN. The kernel passes no frames between a macvlan interface and
// its parent, so each task also gets a veth pair to an internal bridge. That side link carries only
// DNS queries and the connections that the node itself makes, such as health probes.

// LAN describes the network behind a macvlan interface.
type LAN struct {
	Parent string // interface of the host
	Mode   string // empty (bridge), private, vepa or passthru
	Subnet netip.Prefix
	Router netip.Addr // invalid for an internal network
}

// sidePrefix precedes the name of the macvlan interface in the name of its side link.
const sidePrefix = "node-"

// sideRange is reserved (RFC 1112), so no LAN uses it.
var sideRange = netip.MustParsePrefix("247.0.0.0/8")

var macvlanModes = map[string]netlink.MacvlanMode{
	"":         netlink.MACVLAN_MODE_BRIDGE,
	"private":  netlink.MACVLAN_MODE_PRIVATE,
	"vepa":     netlink.MACVLAN_MODE_VEPA,
	"passthru": netlink.MACVLAN_MODE_PASSTHRU,
}

// MacvlanBridge returns the network to pass to [Manager.EnsureNetwork] for a macvlan network.
func MacvlanBridge(id string) Network {
	sum := sha256.Sum256([]byte(id))
	first := netip.AddrFrom4([4]byte{sideRange.Addr().As4()[0], sum[0], sum[1], sum[2] &^ 3})
	return Network{ID: id, Subnet: netip.PrefixFrom(first, 30), Gateway: first.Next(), Internal: true}
}

func (l LAN) isSet() bool { return l.Parent != "" }

// wireMacvlan runs in the task's namespace, after the side link is up.
func wireMacvlan(p wiring, side netlink.Link, host, ns *os.File) error {
	h, err := netlink.NewHandleAt(nsHandle(host), unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink in the host's namespace: %w", err)
	}
	defer h.Close()
	l, err := ensureMacvlan(h, p, ns)
	if err != nil {
		return err
	}
	address := &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(p.Address, p.LAN.Subnet.Bits()))}
	// The announcement tells switches and neighbors that the address has moved here.
	err = writeSysctl("net.ipv4.conf."+l.Attrs().Name+".arp_notify", "1")
	if err == nil {
		err = netlink.AddrReplace(l, address)
	}
	if err == nil {
		err = netlink.LinkSetUp(l)
	}
	if err != nil {
		return fmt.Errorf("configure macvlan address %s: %w", p.Address, err)
	}
	err = netlink.RouteReplace(linkRoute(p.bridge.Gateway, side.Attrs().Index))
	if err == nil {
		err = h.RouteReplace(linkRoute(p.Address, p.bridge.index))
	}
	if err == nil && p.gateway {
		err = netlink.RouteReplace(&netlink.Route{LinkIndex: l.Attrs().Index, Gw: p.LAN.Router.AsSlice()})
	}
	if err != nil {
		return fmt.Errorf("add macvlan routes: %w", err)
	}
	return nil
}

func ensureMacvlan(host *netlink.Handle, p wiring, ns *os.File) (netlink.Link, error) {
	name := strings.TrimPrefix(p.Name, sidePrefix)
	if l, err := netlink.LinkByName(name); !gone(err) {
		return l, err
	}
	parent, err := host.LinkByName(p.LAN.Parent)
	if err != nil {
		return nil, fmt.Errorf("macvlan parent %s: %w; create it on this node, or add a placement constraint",
			p.LAN.Parent, err)
	}
	// Older kernels look the name up in the host's namespace too, so the link is renamed afterwards.
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.HardwareAddr = "mv"+shortHash(p.host, 10), p.mac
	attrs.ParentIndex, attrs.Namespace = parent.Attrs().Index, netlink.NsFd(ns.Fd())
	err = host.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: macvlanModes[p.LAN.Mode]})
	if err != nil && !errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("add a macvlan interface on %s: %w", p.LAN.Parent, err)
	}
	l, err := netlink.LinkByName(attrs.Name)
	if err == nil {
		err = netlink.LinkSetName(l, name)
	}
	if err != nil {
		return nil, fmt.Errorf("rename the macvlan interface: %w", err)
	}
	return netlink.LinkByName(name)
}

func linkRoute(to netip.Addr, link int) *netlink.Route {
	return &netlink.Route{Dst: ipNet(netip.PrefixFrom(to, 32)), LinkIndex: link, Scope: netlink.SCOPE_LINK}
}

// releaseMacvlans removes a task's macvlan interfaces and the host's routes to them. The kernel
// destroys a namespace later, and until then a successor could not use the same MAC address.
func (m *Manager) releaseMacvlans(task string) error {
	var links []string
	m.mu.Lock()
	for _, b := range m.networks {
		if sideRange.Contains(b.Gateway) {
			links = m.veths[task]
		}
	}
	m.mu.Unlock()
	var errs []error
	for _, name := range links {
		if side, err := netlink.LinkByName(name); err == nil {
			errs = append(errs, m.releaseMacvlan(side))
		}
	}
	return errors.Join(errs...)
}

func (m *Manager) releaseMacvlan(side netlink.Link) error {
	v, _ := m.parseVeth(side)
	name, isSide := strings.CutPrefix(v.Name, sidePrefix)
	if !isSide || !m.pinned(v.task) {
		return nil
	}
	if err := netlink.LinkSetDown(side); err != nil {
		return fmt.Errorf("take %s down: %w", side.Attrs().Name, err)
	}
	err := netlink.RouteDel(linkRoute(v.Address, side.Attrs().MasterIndex))
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("remove the route to %s: %w", v.Address, err)
	}
	return inNamespace(m.pin(v.task), false, func(_, _ *os.File) error {
		l, err := netlink.LinkByName(name)
		if err == nil {
			err = netlink.LinkDel(l)
		}
		if err != nil && !gone(err) {
			return fmt.Errorf("delete macvlan interface %s: %w", name, err)
		}
		return nil
	})
}
