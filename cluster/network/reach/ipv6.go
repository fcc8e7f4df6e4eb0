package reach

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses IPv6 addresses. They are derived from the IPv4 addresses, so all nodes agree without allocation.

// ReasonIPv6Failed is the reason ID for IPv6 that a node could not configure.
const ReasonIPv6Failed = "network.ipv6-failed"

// dualStack is an optional extension of [Network].
type dualStack interface {
	SetIPv6(ctx context.Context, config network.IPv6) error
}

var _ dualStack = (*network.Manager)(nil)

func (m *Manager) applyIPv6(ctx context.Context, config network.IPv6) {
	nets, ok := m.cfg.Network.(dualStack)
	if !ok || m.ipv6Err == "" && reflect.DeepEqual(&config, m.ipv6) {
		return
	}
	m.ipv6 = &config
	err := nets.SetIPv6(ctx, config)
	for _, i := range config.Interfaces {
		cause := err
		if byNetwork := new(network.IPv6Overlap); errors.As(err, &byNetwork) {
			cause = byNetwork.Networks[i.Network]
		}
		if stack, _, _ := strings.Cut(i.Task, "/"); cause != nil && err.Error() != m.ipv6Err && !i.Optional {
			why := state.Reason{ID: ReasonIPv6Failed, Message: "has no IPv6: " + cause.Error()}
			m.events = append(m.events,
				state.Event{Kind: converge.EventTrouble, Stack: stack, Task: i.Task, Reason: why})
		}
	}
	m.warnOnChange(&m.ipv6Err, "IPv6", err)
}

// subnet6 is the IPv6 subnet of a network.
type subnet6 struct {
	netip.Prefix
	declared bool // with enable_ipv6; otherwise it serves only outbound connections
}

// subnets6 returns the subnets of the local networks that may have IPv6. Network policy filters only IPv4, so a
// network that it guards has none.
func (m *Manager) subnets6(view *state.View, visible visibility) map[string]subnet6 {
	out := map[string]subnet6{}
	listed := visible.declaringStacks(view)
	for id := range m.pass.Networks {
		n, _ := view.Networks.Get(id)
		if n.Value.On(m.cfg.Node).Macvlan != nil {
			continue
		}
		sum := sha256.Sum256([]byte(m.cfg.Cluster + " " + id))
		sum[0] = 0xfd
		s := subnet6{Prefix: netip.PrefixFrom(netip.AddrFrom16([16]byte(sum[:16])), 64).Masked()}
		for _, declared := range declaredNetworks(view, cmp.Or(listed[id], n.Value.Stack)) {
			if declared.Name == id && declared.IPv6 {
				s.declared = true
				if p, err := netip.ParsePrefix(declared.Subnet6); err == nil {
					s.Prefix = p
				}
			}
		}
		out[id] = s
	}
	for i := 0; m.policy != nil && i < len(m.policy.Guarded); i++ {
		delete(out, m.policy.Guarded[i].Interfaces[0].Network)
	}
	return out
}

func declaredNetworks(view *state.View, stack string) []manifest.Network {
	if e := view.Stacks.Ref(stack); e != nil && e.Value.Applied != nil {
		if release := view.Releases.Ref(e.Value.Applied.Release); release != nil {
			return release.Value.Stack.Networks
		}
	}
	return nil
}

// derive returns the address in the subnet that ends with as many bytes of an IPv4 address as fit.
func (s subnet6) derive(addr netip.Addr) netip.Addr {
	out, low := s.Addr().As16(), addr.As4()
	n := min(len(low), (128-s.Bits())/8)
	copy(out[len(out)-n:], low[len(low)-n:])
	return netip.AddrFrom16(out)
}

// planIPv6 returns the configuration of this node, and adds the addresses of remote tasks to peers.
func (m *Manager) planIPv6(
	view *state.View, services []endpoints.Service, peers []network.Peer, vips []network.VirtualIP, visible visibility,
) network.IPv6 {
	subnets, config := m.subnets6(view, visible), network.IPv6{Names: map[netip.Addr]netip.Addr{}}
	cluster, _ := view.Clusters.Get("cluster")
	crossesNodes := !strings.HasPrefix(cluster.Value.Overlay, string(network.Routes))
	all := slices.DeleteFunc(routableAttachments(view, m.cfg.Node, services, peers), func(a attachment) bool {
		s, ok := subnets[a.Network]
		isReachable := a.task.Node == m.cfg.Node || s.declared && crossesNodes
		return !ok || !isReachable || !wantsIPv6(a.task.Manifest, s.declared)
	})
	all = m.withoutUnseen(visible, all)
	owners, hasDefault := assignIPv6(all, subnets), map[string]bool{}
	config.Separation = m.separation(visible, all, func(a attachment) netip.Addr {
		if addr := address6(a, subnets[a.Network]); owners[addr] == a.task.ID {
			return addr
		}
		return netip.Addr{}
	})
	for _, a := range all { // the interfaces of a task are in order of priority
		s := subnets[a.Network]
		addr := address6(a, s)
		if owners[addr] != a.task.ID {
			continue
		}
		if s.declared {
			config.Names[a.Address] = addr
		}
		if at := slices.IndexFunc(peers, func(p network.Peer) bool { return p.Node == a.task.Node }); at >= 0 {
			if peers[at].IPv6 == nil {
				peers[at].IPv6 = map[string][]netip.Addr{}
			}
			peers[at].IPv6[a.Network] = append(peers[at].IPv6[a.Network], addr)
			continue
		}
		// A VPN client would drop the connection, or send its replies into the tunnel.
		if ports := m.pass.IPv6Ports[a.task.ID]; s.declared && len(ports) > 0 && RoutingOf(a.task.Manifest) != names.RoutingTunnel {
			if config.Listeners == nil {
				config.Listeners = map[netip.Addr][]string{}
			}
			config.Listeners[a.Address] = ports
		}
		isDefault := !m.pass.Networks[a.Network].Internal && !hasDefault[a.task.ID]
		if hasDefault[a.task.ID] = hasDefault[a.task.ID] || isDefault; isDefault || s.declared {
			config.Interfaces = append(config.Interfaces, network.IPv6Interface{
				Task: a.task.ID, Name: a.Name, Network: a.Network, Address: netip.PrefixFrom(addr, s.Bits()),
				Default: isDefault, Optional: !s.declared,
			})
		}
	}
	for _, vip := range vips {
		if s := subnets[vip.Network]; s.declared && owners[s.derive(vip.Addr)] == "" {
			owners[s.derive(vip.Addr)] = vip.Addr.String()
			addVirtualIP6(&config, vip, s.derive(vip.Addr))
		}
	}
	return config
}

// addVirtualIP6 adds the IPv6 form of a virtual IP. It balances evenly over all backends, so DNS leaves it out while
// traffic is weighted or proxied, or while a backend has no IPv6.
func addVirtualIP6(config *network.IPv6, vip network.VirtualIP, addr netip.Addr) {
	out := network.VirtualIP{Network: vip.Network, Addr: addr}
	for _, backend := range vip.Backends {
		if backend6, ok := config.Names[backend]; ok {
			out.Backends = append(out.Backends, backend6)
		}
	}
	config.VirtualIPs = append(config.VirtualIPs, out)
	if vip.Weight == 0 && len(vip.Proxied) == 0 && len(out.Backends) == len(vip.Backends) {
		config.Names[vip.Addr] = addr
	}
}

// wantsIPv6 reports whether a service gets an address. A VPN client gets one only on request, because its kill switch
// may cover only IPv4.
func wantsIPv6(spec *manifest.Service, declared bool) bool {
	for key, value := range spec.Sysctls {
		if strings.HasPrefix(key, "net.ipv6.conf.") && strings.HasSuffix(key, ".disable_ipv6") && value != "0" {
			return false
		}
	}
	return spec.Allow == nil && (declared || RoutingOf(spec) == names.RoutingManaged)
}

func fixedIPv6(a attachment) (addr netip.Addr) {
	for _, at := range a.task.Manifest.Networks {
		if at.Network == a.Network {
			addr, _ = netip.ParseAddr(at.IPv6)
		}
	}
	return addr
}

func address6(a attachment, s subnet6) netip.Addr {
	if fixed := fixedIPv6(a); s.Contains(fixed) {
		return fixed
	}
	return s.derive(a.Address)
}

// assignIPv6 returns the task that holds each address. Fixed addresses come first, and then as in addressHolders.
func assignIPv6(all []attachment, subnets map[string]subnet6) map[netip.Addr]string {
	owners, ranks := map[netip.Addr]string{}, map[netip.Addr]int{}
	for _, a := range all {
		addr := address6(a, subnets[a.Network])
		rank := 1 + slices.Index([]state.Desired{state.DesiredReady, state.DesiredStop, state.DesiredRun}, a.task.Desired)
		if addr == fixedIPv6(a) {
			rank += 3
		}
		if rank > ranks[addr] {
			owners[addr], ranks[addr] = a.task.ID, rank
		}
	}
	return owners
}
