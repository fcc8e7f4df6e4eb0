package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// This file implements virtual IPs. The client's node rewrites the destination of each new
// connection to a backend and keeps the source. A backend on the client's own bridge replies
// directly, so the bridge must pass its frames through netfilter to undo the rewrite.

// VirtualIP is the stable address of a service on one network. It serves all protocols and ports.
type VirtualIP struct {
	Network  string
	Addr     netip.Addr
	Backends []netip.Addr // on any node; without one, connections are refused
	// Canary lists the backends that together get Weight percent of the new connections. Without a
	// weight, all backends get equal shares.
	Canary  []netip.Addr
	Weight  int
	Proxied []ProxiedPort
	// Translated lists the ports that lead to another port, or to only some of the backends.
	Translated []Translation
}

// Balancing configures the virtual IPs and the routing mesh of a node.
type Balancing struct {
	// Block is the node's own address block. Without it the node takes no part in the mesh.
	Block netip.Prefix
	// PublicMesh, if valid, is the source of forwarded public clients. Every peer must have it in [Peer.PublicMesh].
	PublicMesh netip.Addr
	VirtualIPs []VirtualIP
	// Exposed lists the local tasks and target ports that other nodes may forward to.
	Exposed []Service
	// ProxyPort is the port on 127.0.0.1 that [VirtualIP.Proxied] leads to.
	ProxyPort uint16
	// Lost holds the addresses of lost nodes' tasks. TCP connections to them through a virtual IP are reset.
	Lost []netip.Prefix
	// HostClients lists the networks whose virtual IPs the host itself can use.
	HostClients []HostClient
}

const (
	vipChain   = "vip-"     // followed by the address
	vipSet     = "vips"     // all virtual IPs
	vipMap     = "balanced" // bridge . virtual IP -> chain of the virtual IP
	hairpinSet = "hairpins" // backend . the same backend

	// vipMark is the packet mark bit that exempts a connection from source NAT. It is set on the first
	// packet only. The nftables library cannot read back a rule that tests the original destination.
	vipMark = 0x20
)

// SetBalancing replaces the configuration in one transaction. TCP connections to a removed backend
// continue unless its node is lost; other flows are balanced again. Rules of an earlier run stay until the first call.
// On a node with peers, call [Manager.SetPeers] first.
func (m *Manager) SetBalancing(ctx context.Context, b Balancing) error {
	if err := b.check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	previous, routes, complete := m.balancing, m.parts(), m.balancingApplied
	if !complete {
		routes = nil
	}
	m.balancing, m.balancingApplied = b, false
	m.balancingSet.Store(true)
	if err := m.apply(); err != nil {
		return err
	}
	err := m.routeTasks(routes)
	if next := b.backends(); len(next) > 0 && (!complete || previous.backends().losesBackend(next)) {
		deleteErr := deleteFlows(next)
		err = errors.Join(err, deleteErr)
	}
	if len(b.Lost) > 0 && (!complete || !slices.Equal(previous.Lost, b.Lost)) {
		resetErr := m.resetLostFlows()
		err = errors.Join(err, resetErr)
	}
	m.balancingApplied = err == nil
	return err
}

func (b Balancing) check() error {
	isNotIPv4 := func(a netip.Addr) bool { return !a.Is4() }
	seen := map[netip.Addr]bool{}
	for _, vip := range b.VirtualIPs {
		if isNotIPv4(vip.Addr) || slices.ContainsFunc(vip.Backends, isNotIPv4) {
			return fmt.Errorf("virtual IP %s on network %s: all addresses must be IPv4", vip.Addr, vip.Network)
		}
		if seen[vip.Addr] {
			return fmt.Errorf("virtual IP %s is listed twice", vip.Addr)
		}
		seen[vip.Addr] = true
	}
	return nil
}

// vipBackends maps virtual IPs to their backends.
type vipBackends map[vipTraffic][]netip.Addr

// vipTraffic tells UDP from the rest, because a stopping task keeps that longer.
type vipTraffic struct {
	addr  netip.Addr
	isUDP bool
}

func (b Balancing) backends() vipBackends {
	out := vipBackends{}
	for _, vip := range b.VirtualIPs {
		udp := vipTraffic{vip.Addr, true}
		out[vipTraffic{addr: vip.Addr}], out[udp] = vip.Backends, vip.Backends
		for _, t := range vip.Translated {
			if t.Protocol == UDP && t.Port == 0 {
				out[udp] = t.Backends
			}
		}
	}
	return out
}

func (v vipBackends) losesBackend(next vipBackends) bool {
	for vip, backends := range v {
		if slices.ContainsFunc(backends, func(a netip.Addr) bool { return !slices.Contains(next[vip], a) }) {
			return true
		}
	}
	return false
}

// MatchConntrackFlow selects the flows to a virtual IP that do not lead to one of its backends.
// It spares the TCP connections that were answered, which end by themselves.
func (v vipBackends) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	vip, _ := netip.AddrFromSlice(f.Forward.DstIP.To4())
	backend, _ := netip.AddrFromSlice(f.Reverse.SrcIP.To4())
	backends, isVIP := v[vipTraffic{vip, f.Forward.Protocol == unix.IPPROTO_UDP}]
	return isVIP && canMove(f) && !slices.Contains(backends, backend)
}

func isBalancingChain(name string) bool {
	return strings.HasPrefix(name, vipChain) || strings.HasPrefix(name, meshChain)
}

func isBalancingSet(name string) bool {
	return slices.Contains([]string{vipSet, vipMap, hairpinSet, exposedSet}, name)
}

func (m *Manager) specVirtualIPs(spec *tableSpec) {
	onBridge := nftables.MustConcatSetType(nftables.TypeIFName, nftables.TypeIPAddr)
	pair := nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeIPAddr)
	spec.sets = append(spec.sets,
		setSpec{name: vipSet, set: nftables.Set{KeyType: nftables.TypeIPAddr}},
		setSpec{name: vipMap, set: nftables.Set{KeyType: onBridge, IsMap: true, DataType: nftables.TypeVerdict}},
		setSpec{name: hairpinSet, set: nftables.Set{KeyType: pair}})
	for _, vip := range m.balancing.VirtualIPs {
		spec.add(vipSet, nftables.SetElement{Key: vip.Addr.AsSlice()})
		b, ok := m.networks[vip.Network]
		if !ok || len(vip.Backends)+len(vip.Translated) == 0 {
			continue
		}
		name := vipChain + vip.Addr.String()
		spec.chains = append(spec.chains, vip.chains(name, m.balancing.ProxyPort)...)
		spec.add(vipMap, nftables.SetElement{
			Key:         slices.Concat(ifname(b.link), vip.Addr.AsSlice()),
			VerdictData: verdict(expr.VerdictGoto, name),
		})
		for _, backend := range vip.Backends {
			if b.Subnet.Contains(backend) {
				spec.add(hairpinSet, nftables.SetElement{Key: slices.Repeat(backend.AsSlice(), 2)})
			}
		}
	}
}

// vipIncomingRules balance new connections. A virtual IP answers only on its own network.
func (m *Manager) vipIncomingRules() []ruleSpec {
	toVIP := join(iif(m.bridgePrefix()), payload(netDst), inSet(vipSet))
	return []ruleSpec{
		{text: "to a virtual IP: mark, its chain", exprs: join(toVIP, toVIPChain(&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}))},
		{text: "tcp to a virtual IP without backends: refuse",
			exprs: join(toVIP, protocol(unix.IPPROTO_TCP), refuse(TCP))},
		{text: "to a virtual IP without backends: refuse", exprs: join(toVIP, refuse(UDP))},
	}
}

// toVIPChain marks a connection, and goes to the chain that its virtual IP has on a bridge. bridge loads that name.
func toVIPChain(bridge expr.Any) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		maskWord(^uint32(vipMark), vipMark),
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1, SourceRegister: true},
		bridge,
		payloadTo(netDst, 2),
		&expr.Lookup{SourceRegister: 1, SetName: vipMap, IsDestRegSet: true},
	}
}

// isBalanced matches the first packet of a connection that went through a virtual IP.
func isBalanced() []expr.Any {
	return join(ctBits(expr.CtKeySTATUS, ctDNAT), []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, maskWord(vipMark, 0), compare(expr.CmpOpNeq, make([]byte, 4)),
	})
}

// vipOutgoingRule preserves the client address, unless the reply would then bypass the host: when a
// task reaches itself, or a neighbor on a bridge without netfilter.
func (m *Manager) vipOutgoingRule() ruleSpec {
	balanced := isBalanced()
	if !m.bridgeNetfilter {
		return ruleSpec{
			text:  "through a virtual IP to another node: keep the source",
			exprs: join(balanced, notOif(m.bridgePrefix()), accept()),
		}
	}
	return ruleSpec{text: "through a virtual IP to another task: keep the source", exprs: join(balanced, []expr.Any{
		payloadTo(netSrc, 1), payloadTo(netDst, secondWord),
		&expr.Lookup{SourceRegister: 1, SetName: hairpinSet, Invert: true},
	}, accept())}
}

func maskWord(mask, xor uint32) *expr.Bitwise {
	return &expr.Bitwise{
		SourceRegister: 1, DestRegister: 1, Len: 4,
		Mask: binary.NativeEndian.AppendUint32(nil, mask), Xor: binary.NativeEndian.AppendUint32(nil, xor),
	}
}

const modprobeTimeout = 10 * time.Second

// HasBridgeNetfilter reports whether br_netfilter is loaded. Without it, a virtual IP hides the addresses of local clients.
func HasBridgeNetfilter() bool {
	_, err := os.Stat(sysctlPath("net.bridge"))
	return err == nil
}

// loadBridgeNetfilter loads br_netfilter if it is missing. By default the module filters every
// bridge, which could cut off virtual machines, so it is then limited to bridges that ask for it.
func (m *Manager) loadBridgeNetfilter(ctx context.Context) {
	if HasBridgeNetfilter() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, modprobeTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "modprobe", "br_netfilter").CombinedOutput(); err != nil {
		m.log.Warn("failed to load br_netfilter; virtual IPs hide local client addresses until it is loaded",
			"error", err, "output", strings.TrimSpace(string(out)))
		return
	}
	for _, table := range []string{"iptables", "ip6tables", "arptables"} {
		if err := writeSysctl("net.bridge.bridge-nf-call-"+table, "0"); err != nil {
			m.log.Warn("failed to limit br_netfilter to task networks", "error", err)
		}
	}
}

// filterBridge passes the IPv4 frames of one bridge through netfilter, whatever the global setting.
func filterBridge(index int) error {
	if isFiltered(index) { // a write would cause an event, and so the next check of all links
		return nil
	}
	req := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
	link := nl.NewIfInfomsg(unix.AF_UNSPEC)
	link.Index = int32(index)
	req.AddData(link)
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(unix.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
	info.AddRtAttr(unix.IFLA_INFO_DATA, nil).AddRtAttr(unix.IFLA_BR_NF_CALL_IPTABLES, []byte{1})
	req.AddData(info)
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("enable netfilter on the bridge: %w", err)
	}
	return nil
}
