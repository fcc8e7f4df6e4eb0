package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// This file has the firewall and the host settings for IPv6. The table exists once a task has had an IPv6 address.

const (
	forward6Key = "net.ipv6.conf.all.forwarding"

	localSet6  = "local"   // addresses of local tasks
	remoteSet6 = "remote"  // addresses of other nodes' tasks
	memberSet6 = "members" // bridge . address on another node

	icmp6NoRoute = 0
)

var (
	netSrc6 = field{uint32(expr.PayloadBaseNetworkHeader), 8, 16}
	netDst6 = field{uint32(expr.PayloadBaseNetworkHeader), 24, 16}
)

func (m *Manager) table6() *nftables.Table {
	return &nftables.Table{Name: m.cfg.Name, Family: nftables.TableFamilyIPv6}
}

func (m *Manager) hasIPv6Table() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(m.cfg.Name, nftables.TableFamilyIPv6)
	return err == nil
}

// writeIPv6Table rewrites the table in one transaction.
func (m *Manager) writeIPv6Table(local []IPv6Interface) error {
	conn, err := nftables.New(nftables.WithSockOptions(growSocketBuffers))
	if err == nil {
		err = rewriteTable(conn, m.table6(), m.ipv6Spec(local))
	}
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		return fmt.Errorf("change nftables table ip6 %s: %w", m.cfg.Name, err)
	}
	return nil
}

func (m *Manager) ipv6Spec(local []IPv6Interface) tableSpec {
	link, ip := nftables.TypeIFName, nftables.TypeIP6Addr
	spec := tableSpec{chains: append(m.ipv6Chains(local), m.replyChains()...), sets: []setSpec{
		{name: localSet6, set: nftables.Set{KeyType: ip}},
		{name: remoteSet6, set: nftables.Set{KeyType: ip}},
		{name: memberSet6, set: nftables.Set{KeyType: nftables.MustConcatSetType(link, ip)}},
		{name: pairSet, set: nftables.Set{KeyType: nftables.MustConcatSetType(link, link)}},
		{name: uplinkSet, set: ifnameSet()},
	}}
	m.ipv6.Separation.addTo(&spec, ip, netSrc6, netDst6) // also if empty, because a rewrite deletes no chain
	for _, id := range sortedKeys(m.networks) {
		spec.add(pairSet, nftables.SetElement{Key: slices.Repeat(ifname(m.networks[id].link), 2)})
	}
	for _, i := range local {
		spec.add(localSet6, nftables.SetElement{Key: i.Address.Addr().AsSlice()})
	}
	for _, r := range m.ipv6.remote {
		spec.add(remoteSet6, nftables.SetElement{Key: r.addr.AsSlice()})
		spec.add(memberSet6, nftables.SetElement{Key: slices.Concat(ifname(m.networks[r.network].link), r.addr.AsSlice())})
	}
	for _, name := range m.readIPv6Uplinks() {
		spec.add(uplinkSet, nftables.SetElement{Key: ifname(name)})
		spec.add(pairSet, nftables.SetElement{Key: slices.Repeat(ifname(name), 2)}) // bridged frames, with br_netfilter
	}
	return spec
}

func (m *Manager) ipv6Chains(local []IPv6Interface) []chainSpec {
	ours, internal, overlay := m.bridgePrefix(), m.internalPrefix(), m.overlayLink()+"\x00"
	in, out := &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}
	isMember := func(bridge expr.Any, address field) []expr.Any {
		return join([]expr.Any{bridge, payloadTo(address, 2)}, inSet(memberSet6))
	}
	established := ruleSpec{text: "established or related: accept", exprs: join(ctBits(expr.CtKeySTATE, ctEstablished|ctRelated), accept())}
	forward := []ruleSpec{
		established,
		{text: "within one network: accept", exprs: join(
			[]expr.Any{in, &expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 2}}, inSet(pairSet), accept())},
		{text: "to the network on another node: accept", exprs: join(isMember(in, netDst6), oif(overlay), accept())},
		{text: "from the network on another node: accept", exprs: join(isMember(out, netSrc6), iif(overlay), accept())},
		{text: "from the overlay: drop", exprs: join(iif(overlay), drop())},
		{text: "to the overlay: drop", exprs: join(oif(overlay), drop())},
		{text: "from an internal network: drop", exprs: join(iif(internal), drop())},
		{text: "to a network: drop", exprs: join(oif(ours), drop())},
	}
	seen := map[netip.Prefix]bool{}
	for _, i := range local { // so that a client with the address of a replaced task fails at once
		if subnet := i.Address.Masked(); !seen[subnet] && !i.Optional {
			seen[subnet] = true
			forward = append(forward, ruleSpec{text: fmt.Sprintf("to an unused address in %s: refuse", subnet), exprs: join(
				iif(ours), payload(netDst6), []expr.Any{
					&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 16, Mask: ipNet6(subnet).Mask, Xor: make([]byte, 16)},
					compare(expr.CmpOpEq, subnet.Addr().AsSlice()),
					&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: icmp6NoRoute},
				})})
		}
	}
	hook := func(t nftables.ChainType, h *nftables.ChainHook, prio nftables.ChainPriority) *nftables.Chain {
		return &nftables.Chain{Type: t, Hooknum: h, Priority: &prio}
	}
	return []chainSpec{
		m.clampChain(),
		{name: "forward", base: hook(nftables.ChainTypeFilter, nftables.ChainHookForward, 0), rules: append(forward, uplinkRules()...)},
		{name: "input", base: hook(nftables.ChainTypeFilter, nftables.ChainHookInput, 0), rules: []ruleSpec{
			established,
			{text: "from the overlay to the host: drop", exprs: join(iif(overlay), drop())},
			{text: "icmpv6: accept", exprs: join(protocol(unix.IPPROTO_ICMPV6), accept())},
			{text: "from an internal network to the host: drop", exprs: join(iif(internal), drop())},
		}},
		{name: "incoming", base: hook(nftables.ChainTypeNAT, nftables.ChainHookPrerouting, -110), rules: m.vipRules6()},
		{name: "outgoing", base: hook(nftables.ChainTypeNAT, nftables.ChainHookPostrouting, 90), rules: []ruleSpec{
			{text: "to a task: keep the source", exprs: join(oif(m.cfg.Name+"-"), accept())},
			{text: "from a task to the outside: masquerade", exprs: join(payload(netSrc6), inSet(localSet6), masquerade())},
		}},
	}
}

// vipRules6 balance new connections. Each rule takes its share of what the earlier ones have left.
func (m *Manager) vipRules6() (rules []ruleSpec) {
	for _, vip := range m.ipv6.VirtualIPs {
		for i, backend := range vip.Backends {
			rules = append(rules, ruleSpec{text: fmt.Sprintf("to %s: %s", vip.Addr, backend), exprs: join(
				isAddress(netDst6, vip.Addr), iif(m.networks[vip.Network].link+"\x00"), []expr.Any{
					&expr.Numgen{Register: 1, Modulus: uint32(len(vip.Backends) - i), Type: unix.NFT_NG_RANDOM},
					compare(expr.CmpOpEq, make([]byte, 4)),
					&expr.Immediate{Register: 1, Data: backend.AsSlice()},
					&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV6, RegAddrMin: 1},
				})})
		}
	}
	return rules
}

// forwarding6File exists if gitopsd turned on IPv6 forwarding on this boot. It lists the links that were there.
func (m *Manager) forwarding6File() string { return filepath.Join(m.cfg.RunDir, "ipv6-forwarding") }

func (m *Manager) readIPv6Uplinks() []string {
	data, _ := os.ReadFile(m.forwarding6File())
	if m.forwarding() == ForwardingRouter {
		return nil
	}
	return strings.Fields(string(data))
}

// enableIPv6Forwarding calls writeRules and then turns on forwarding. The host's links keep their role, so that they
// still configure themselves from router advertisements.
func (m *Manager) enableIPv6Forwarding(writeRules func() error) error {
	value, err := readSysctl(forward6Key)
	if err != nil {
		return fmt.Errorf("the kernel has no IPv6; enable it, or remove enable_ipv6: %w", err)
	}
	if value != "0" {
		return writeRules()
	}
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list the host's links: %w", err)
	}
	var uplinks []string
	for _, l := range links {
		isVirtual := slices.Contains([]string{"tuntap", "wireguard"}, l.Type()) || strings.HasPrefix(l.Attrs().Name, m.cfg.Name+"-")
		hasRoutes := func() bool { routes, _ := netlink.RouteList(l, netlink.FAMILY_ALL); return len(routes) > 0 }
		isContainerBridge := l.Type() == "bridge" && !slices.ContainsFunc(links, func(port netlink.Link) bool {
			return port.Attrs().MasterIndex == l.Attrs().Index && port.Type() != "veth" && port.Type() != "tuntap"
		})
		if !isVirtual && !isContainerBridge && l.Attrs().MasterIndex == 0 && hasRoutes() {
			uplinks = append(uplinks, l.Attrs().Name)
		}
	}
	recordErr := replaceFile(m.forwarding6File(), []byte(strings.Join(uplinks, "\n")))
	rulesErr := writeRules()
	if err := errors.Join(recordErr, rulesErr); err != nil {
		return err
	}
	return keepAdvertisedRoutes(func() error {
		restore := saveSysctls6("forwarding")
		defer restore()
		return writeSysctl(forward6Key, "1")
	})
}

// keepAdvertisedRoutes calls enable. When any link starts to forward, the kernel deletes the default routes of all
// links whose accept_ra is not 2.
func keepAdvertisedRoutes(enable func() error) error {
	restore := saveSysctls6("accept_ra")
	defer restore()
	for path, value := range readSysctls6("accept_ra") {
		if value == "1" {
			_ = os.WriteFile(path, []byte("2"), 0) // the link may be gone
		}
	}
	return enable()
}

// readSysctls6 returns a setting of every link and the default for new ones, by path.
func readSysctls6(name string) map[string]string {
	values := map[string]string{}
	paths, _ := filepath.Glob("/proc/sys/net/ipv6/conf/*/" + name)
	for _, path := range paths {
		if data, err := os.ReadFile(path); err == nil && filepath.Base(filepath.Dir(path)) != "all" {
			values[path] = strings.TrimSpace(string(data))
		}
	}
	return values
}

func saveSysctls6(name string) (restore func()) {
	before := readSysctls6(name)
	return func() {
		for path, value := range readSysctls6(name) {
			if was, ok := before[path]; ok && was != value {
				_ = os.WriteFile(path, []byte(was), 0) // the link may be gone
			}
		}
	}
}

// teardownIPv6 deletes the table. It turns forwarding off again, unless another program has since made a link a router.
// The bridges and the overlay must be gone.
func (m *Manager) teardownIPv6() error {
	m.ipv6 = ipv6State{}
	deleteReplyRouting()
	var errs []error
	if exists(m.forwarding6File()) {
		isNeeded := false
		for _, value := range readSysctls6("forwarding") {
			isNeeded = isNeeded || value != "0"
		}
		if !isNeeded {
			errs = append(errs, writeSysctl(forward6Key, "0"))
		}
		errs = append(errs, os.Remove(m.forwarding6File()))
	}
	if m.hasIPv6Table() {
		var conn nftables.Conn
		conn.DelTable(m.table6())
		errs = append(errs, conn.Flush())
	}
	return errors.Join(errs...)
}
