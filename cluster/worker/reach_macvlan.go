package worker

import (
	"fmt"
	"net/netip"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// bridgeOf returns the bridge of a network, if the network has a subnet on this node.
func (w *Worker) bridgeOf(id string, n state.Network) (network.Network, bool) {
	n = n.On(w.cfg.Node)
	bridge, placed := parseNetwork(id, n.Subnets[w.cfg.Node], n.Gateway, n.Internal)
	if placed && n.Macvlan != nil {
		bridge = network.MacvlanBridge(id)
	}
	return bridge, placed
}

// lanOf returns the LAN behind a network on a node, and whether it is a macvlan network.
func lanOf(view *state.View, id, node string) (network.LAN, bool) {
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
func (w *Worker) localLANs(view *state.View) (out map[string]network.LAN) {
	for id := range w.networks {
		if lan, ok := lanOf(view, id, w.cfg.Node); ok {
			if out == nil {
				out = map[string]network.LAN{}
			}
			out[id] = lan
		}
	}
	return out
}

// addLANs marks the interfaces that are on macvlan networks.
func (j *job) addLANs(interfaces []network.Interface) error {
	view := j.cfg.Log.View()
	for i, in := range interfaces {
		lan, ok := lanOf(view, in.Network, j.cfg.Node)
		if !ok {
			continue
		}
		if j.task.Spec.Allow != nil {
			return fmt.Errorf("x-gitops allow cannot be enforced on macvlan network %s; remove one of them", in.Network)
		}
		for _, n := range view.Nodes.All() {
			if n.Value.Addr == in.Address.String() {
				return fmt.Errorf("address %s belongs to node %s; choose another", in.Address, n.Value.Name)
			}
		}
		interfaces[i].LAN = lan
	}
	return nil
}
