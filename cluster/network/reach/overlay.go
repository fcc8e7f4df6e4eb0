package reach

import (
	"iter"
	"maps"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// peersOf lists the other nodes, with their subnets of this node's networks. It includes nodes that gossip has lost,
// because they may return at any time. A node without an address has never joined.
func (m *Manager) peersOf(view *state.View) []network.Peer {
	var out []network.Peer
	hosts := m.hostsOf(view, maps.Keys(m.pass.Networks))
	for id, e := range view.Nodes.All() {
		addr, err := netip.ParseAddr(e.Value.Addr)
		if id == m.cfg.Node || err != nil {
			continue
		}
		block, err := netip.ParsePrefix(e.Value.Block)
		if err != nil {
			continue
		}
		p := network.Peer{Node: id, Addr: addr, Block: block, Key: e.Value.Overlay, Hosts: hosts[id]}
		p.PublicMesh = network.PublicMeshAddr(block)
		for here := range m.pass.Networks {
			n, _ := view.Networks.Get(here)
			if n.Value.IsSeparateOn(id) || n.Value.IsSeparateOn(m.cfg.Node) {
				continue
			}
			if subnet, err := netip.ParsePrefix(n.Value.Subnets[id]); err == nil && n.Value.Subnet == "" {
				if p.Subnets == nil {
					p.Subnets = map[string]netip.Prefix{}
				}
				p.Subnets[here] = subnet
			}
		}
		out = append(out, p)
	}
	return out
}

// publicMeshFormat is the first log format whose nodes accept connections from [network.PublicMeshAddr].
const publicMeshFormat = 11

// publicMeshOf returns the address from which the node with a block forwards public clients, or the zero Addr while an
// older node would drop their connections.
func publicMeshOf(view *state.View, block netip.Prefix) netip.Addr {
	if max(view.Format, view.Readable("")) < publicMeshFormat {
		return netip.Addr{}
	}
	return network.PublicMeshAddr(block)
}

// addMeshHosts adds the addresses of forwarded services on ipam networks that are not on this node.
// They lie outside the peers' blocks, so they need routes of their own.
func (m *Manager) addMeshHosts(view *state.View, published []network.Service, peers []network.Peer) {
	absent := map[string]bool{}
	for _, s := range published {
		for _, t := range view.TasksOf(s.Key) {
			for id := range t.Value.Addrs {
				if _, here := m.pass.Networks[id]; !here && s.Remote {
					absent[id] = true
				}
			}
		}
	}
	hosts := m.hostsOf(view, maps.Keys(absent))
	for i, p := range peers {
		for _, id := range state.Keys(hosts[p.Node]) {
			peers[i].MeshHosts = append(peers[i].MeshHosts, slices.DeleteFunc(hosts[p.Node][id], p.Block.Contains)...)
		}
	}
}

// hostsOf returns the addresses of tasks on other nodes, by node and network, for the networks with an ipam subnet,
// which is the same on all nodes. Two tasks can have one fixed address for a while, as during a replacement. It then
// routes to the task that should run, or else to the newer one.
func (m *Manager) hostsOf(view *state.View, networks iter.Seq[string]) map[string]map[string][]netip.Addr {
	own := map[string]state.Network{}
	for id := range networks {
		n, _ := view.Networks.Get(id)
		if n.Value.Subnet != "" && n.Value.Macvlan == nil && !n.Value.IsSeparateOn(m.cfg.Node) {
			own[id] = n.Value
		}
	}
	if len(own) == 0 {
		return nil
	}
	type place struct{ network, addr string }
	holders := map[place]state.Task{}
	for _, t := range view.Tasks.All() {
		for id, n := range own {
			if n.IsSeparateOn(t.Value.Node) {
				continue
			}
			p := place{id, t.Value.Addrs[id]}
			was, held := holders[p]
			runs, ran := t.Value.Desired == state.DesiredRun, was.Desired == state.DesiredRun
			if p.addr != "" && (!held || runs && !ran || runs == ran && t.Value.Gen > was.Gen) {
				holders[p] = t.Value
			}
		}
	}
	out := map[string]map[string][]netip.Addr{}
	for p, t := range holders {
		addr, err := netip.ParseAddr(p.addr)
		if err != nil || t.Node == m.cfg.Node {
			continue
		}
		if out[t.Node] == nil {
			out[t.Node] = map[string][]netip.Addr{}
		}
		out[t.Node][p.network] = append(out[t.Node][p.network], addr)
	}
	for _, networks := range out {
		for _, addrs := range networks {
			slices.SortFunc(addrs, netip.Addr.Compare)
		}
	}
	return out
}

// lostAddresses returns the task addresses of the nodes that were declared lost.
func lostAddresses(view *state.View, peers []network.Peer) (out []netip.Prefix) {
	for _, p := range peers {
		if n, _ := view.Nodes.Get(p.Node); n.Value.Gone == nil {
			continue
		}
		out = append(out, p.Block)
		for _, id := range state.Keys(p.Hosts) {
			for _, addr := range p.Hosts[id] {
				out = append(out, netip.PrefixFrom(addr, addr.BitLen()))
			}
		}
	}
	return out
}
