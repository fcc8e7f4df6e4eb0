package reach

import (
	"net/netip"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// parseNetwork parses a network's subnet and gateway on this node. It returns false if it has no subnet here.
func parseNetwork(id, subnet, gateway string, internal bool) (network.Network, bool) {
	p, err := netip.ParsePrefix(subnet)
	if err != nil {
		return network.Network{}, false
	}
	n := network.Network{ID: id, Subnet: p.Masked(), Internal: internal, Gateway: p.Masked().Addr().Next()}
	if g, err := netip.ParseAddr(gateway); err == nil {
		n.Gateway = g
	}
	return n, true
}

// BridgeOf returns the bridge of a network, if the network has a subnet on this node.
func (m *Manager) BridgeOf(id string, n state.Network) (network.Network, bool) {
	n = n.On(m.cfg.Node)
	bridge, placed := parseNetwork(id, n.Subnets[m.cfg.Node], n.Gateway, n.Internal)
	if placed && n.Macvlan != nil {
		bridge = network.MacvlanBridge(id)
	}
	return bridge, placed
}

// LANOf returns the LAN behind a network on a node, and whether it is a macvlan network.
func LANOf(view *state.View, id, node string) (network.LAN, bool) {
	e, _ := view.Networks.Get(id)
	own := e.Value.On(node)
	if own.Macvlan == nil {
		return network.LAN{}, false
	}
	n, _ := parseNetwork(id, own.Subnet, own.Gateway, own.Internal)
	if n.Internal {
		n.Gateway = netip.Addr{}
	}
	link := own.Macvlan
	return network.LAN{Parent: link.Parent, Mode: link.Mode, Subnet: n.Subnet, Router: n.Gateway}, true
}

// localLANs returns the macvlan networks on this node, or nil.
func (m *Manager) localLANs(view *state.View) (out map[string]network.LAN) {
	for id := range m.pass.Networks {
		if lan, ok := LANOf(view, id, m.cfg.Node); ok {
			if out == nil {
				out = map[string]network.LAN{}
			}
			out[id] = lan
		}
	}
	return out
}
