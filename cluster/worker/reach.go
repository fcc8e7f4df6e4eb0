package worker

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// adoptNetworks takes over what an earlier agent left: networks that are no longer wanted are removed once nothing is on them.
func (w *Worker) adoptNetworks(ctx context.Context) error {
	have, err := w.cfg.Network.List(ctx)
	if err != nil {
		return err
	}
	for _, n := range have.Networks {
		w.networks[n.ID] = n
	}
	for _, e := range have.Endpoints {
		w.remember(e.Task).Network = true
	}
	w.published = []network.Service{} // also that nothing is published has to be told
	if have.Peers {
		w.peers = []network.Peer{} // nodes that were removed meanwhile have to go, also when none is left
	}
	return nil
}

// ensureNetworks makes the networks of this node's tasks and removes those that the log has no longer, or has elsewhere.
func (w *Worker) ensureNetworks(ctx context.Context, view *state.View, assigned []converge.Assignment) {
	want := map[string]bool{}
	for _, a := range assigned {
		if a.Spec.NetworkMode != "" {
			continue
		}
		for _, at := range a.Spec.Networks {
			want[at.Network] = true
		}
	}
	// First, because a new network may have the subnet of one that left it. While a task is still on one, the network refuses, and the next pass tries again.
	for id, have := range w.networks {
		e, _ := view.Networks.Get(id)
		n, placed := w.bridgeOf(id, e.Value)
		if placed && n == have || !placed && want[id] {
			continue
		}
		if err := w.cfg.Network.RemoveNetwork(ctx, id); err != nil {
			w.log.Debug("failed to remove network", "network", id, "err", err)
			continue
		}
		delete(w.networks, id)
	}
	refused := map[string]error{}
	for _, id := range slices.Sorted(maps.Keys(want)) {
		e, ok := view.Networks.Get(id)
		if !ok {
			continue
		}
		n, ok := w.bridgeOf(id, e.Value)
		if !ok || w.networks[id] == n {
			continue
		}
		err := w.cutsOff(view, n)
		if err == nil {
			err = w.cfg.Network.EnsureNetwork(ctx, n)
		}
		if err != nil {
			refused[id] = err
			if was := w.refused[id]; was == nil || was.Error() != err.Error() {
				w.log.Error("failed to create network", "network", id, "err", err)
			}
			continue
		}
		w.networks[id] = n
	}
	w.refused = refused
}

// cutsOff refuses a network that would take the way to another node: what is sent to an address of its subnet ends at its bridge.
func (w *Worker) cutsOff(view *state.View, n network.Network) error {
	for id, e := range view.Nodes.All() {
		if addr, err := netip.ParseAddr(e.Value.Addr); err == nil && id != w.cfg.Node && n.Subnet.Contains(addr.Unmap()) {
			return fmt.Errorf("network %s: subnet %s contains the address %s of node %s; change it under ipam.config",
				n.ID, n.Subnet, addr, e.Value.Name)
		}
	}
	return nil
}

// backend is the address at which a task takes connections from outside: on its first network that is not internal.
func backend(t *state.Task, spec *manifest.Service, nets map[string]network.Network) netip.Addr {
	for _, at := range spec.Networks {
		if n, ok := nets[at.Network]; ok && !n.Internal {
			if a, err := netip.ParseAddr(t.Addrs[at.Network]); err == nil {
				return a
			}
		}
	}
	return netip.Addr{}
}

// makeReachable updates peers, virtual IPs, published ports and DNS. It runs before the actions of
// the same pass, so a task gets no new connection from this node once it is told to stop.
func (w *Worker) makeReachable(ctx context.Context, view *state.View, assigned []converge.Assignment) {
	peers := w.peersOf(view)
	services := endpoints.Services(view, endpoints.Observer{Node: w.cfg.Node, Reports: w.last, Avoid: w.reach.avoid})
	records, vips := w.discovery(view, services, peers)
	published, exposed := w.publications(view, services)
	routed, routedRemote := w.routedServices(view)
	exposed = append(exposed, routed...)
	w.redirectToProxy(services, vips)
	w.addMeshHosts(view, append(routedRemote, published...), peers)
	self, _ := view.Nodes.Get(w.cfg.Node)
	block, _ := netip.ParsePrefix(self.Value.Block) // invalid until the node has registered

	w.applyPolicy(ctx, view, services, peers)
	w.applyPeers(ctx, peers)
	w.applyBalancing(ctx, network.Balancing{
		Block: block, VirtualIPs: vips, Exposed: exposed, ProxyPort: w.reach.proxy.Port,
	})
	w.acknowledgeProxy()
	w.applyPublished(ctx, published)
	w.applyNames(ctx, network.Names{
		Domain: w.cfg.Domain, Records: records, Clients: dnsClients(assigned), LANs: w.localLANs(view),
	})
}

func (w *Worker) applyPeers(ctx context.Context, peers []network.Peer) {
	if w.unled != "" || !reflect.DeepEqual(peers, w.peers) {
		w.peers = peers
		w.warnOnChange(&w.unled, "overlay", w.cfg.Network.SetPeers(ctx, peers))
	}
}

func (w *Worker) applyBalancing(ctx context.Context, b network.Balancing) {
	balancer, ok := w.cfg.Network.(Balancer)
	if ok && (w.reach.balancingErr != "" || !reflect.DeepEqual(&b, w.reach.balancing)) {
		w.reach.balancing = &b
		w.warnOnChange(&w.reach.balancingErr, "virtual IPs", balancer.SetBalancing(ctx, b))
	}
}

func (w *Worker) applyPublished(ctx context.Context, services []network.Service) {
	// A program on the host may have taken a port that this node only forwards.
	recheck := time.Since(w.reach.publishedAt) > w.cfg.Relist/2 &&
		slices.ContainsFunc(services, func(s network.Service) bool { return s.Remote })
	if w.told == "" && !recheck && reflect.DeepEqual(services, w.published) {
		return
	}
	err, held := w.cfg.Network.SetPublished(ctx, services), new(network.HeldError)
	errors.As(err, &held)
	w.published, w.held, w.reach.publishedAt = services, held.Ports, time.Now()
	w.warnOnChange(&w.told, "published ports", err)
}

func (w *Worker) applyNames(ctx context.Context, n network.Names) {
	if reflect.DeepEqual(n, w.names) {
		return
	}
	if err := w.cfg.Network.SetNames(ctx, n); err != nil {
		w.log.Error("failed to update DNS records", "err", err)
		return
	}
	w.names = n
}

// warnOnChange logs an error unless it repeats *last, and stores its text there.
func (w *Worker) warnOnChange(last *string, component string, err error) {
	if err == nil {
		*last = ""
	} else if err.Error() != *last {
		*last = err.Error()
		w.log.Warn("network update failed; retrying", "component", component, "err", err)
	}
}

// peersOf lists the other nodes, with the parts that this node's networks have there. Those that gossip does not hear are among them: they may be back at any time. A
// node that was not told of with an address was never joined.
func (w *Worker) peersOf(view *state.View) []network.Peer {
	var out []network.Peer
	hosts := w.hostsOf(view, maps.Keys(w.networks))
	for id, e := range view.Nodes.All() {
		addr, err := netip.ParseAddr(e.Value.Addr)
		if id == w.cfg.Node || err != nil {
			continue
		}
		block, err := netip.ParsePrefix(e.Value.Block)
		if err != nil {
			continue
		}
		p := network.Peer{Node: id, Addr: addr, Block: block, Key: e.Value.Overlay, Hosts: hosts[id]}
		for here := range w.networks {
			n, _ := view.Networks.Get(here)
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

// addMeshHosts adds the addresses of forwarded services on ipam networks that are not on this node.
// They lie outside the peers' blocks, so they need routes of their own.
func (w *Worker) addMeshHosts(view *state.View, published []network.Service, peers []network.Peer) {
	absent := map[string]bool{}
	for _, s := range published {
		for _, t := range view.TasksOf(s.Key) {
			for id := range t.Value.Addrs {
				if _, here := w.networks[id]; !here && s.Remote {
					absent[id] = true
				}
			}
		}
	}
	hosts := w.hostsOf(view, maps.Keys(absent))
	for i, p := range peers {
		for _, id := range state.Keys(hosts[p.Node]) {
			peers[i].MeshHosts = append(peers[i].MeshHosts, slices.DeleteFunc(hosts[p.Node][id], p.Block.Contains)...)
		}
	}
}

// hostsOf are the addresses of tasks on other nodes, by node and network, on those of the networks that have a subnet of their own (ipam): it is the same
// on all nodes. A fixed address can be that of two tasks for a while, as when one replaces another: it leads to the one that is to run, and to the later one of these.
func (w *Worker) hostsOf(view *state.View, networks iter.Seq[string]) map[string]map[string][]netip.Addr {
	var own []string
	for id := range networks {
		if n, _ := view.Networks.Get(id); n.Value.Subnet != "" && n.Value.Macvlan == nil {
			own = append(own, id)
		}
	}
	if len(own) == 0 {
		return nil
	}
	type place struct{ network, addr string }
	holders := map[place]state.Task{}
	for _, t := range view.Tasks.All() {
		for _, id := range own {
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
		if err != nil || t.Node == w.cfg.Node {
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

// publications returns the ports that this node opens, and the local tasks that the mesh may reach.
func (w *Worker) publications(view *state.View, services []endpoints.Service) (published, exposed []network.Service) {
	all := endpoints.Publish(view, services, w.cfg.Node)
	onMesh := map[string]bool{}
	for _, p := range all {
		onMesh[p.Service] = onMesh[p.Service] || p.Mesh
	}
	for _, p := range all {
		s := network.Service{Key: p.Service, Ports: hostPorts(p.Ports), Backends: p.Backends}
		switch {
		case p.Mesh && len(p.Local) == 0:
			s.Remote = true
		case p.Mesh && view.Nodes.Len() > 1:
			exposed = append(exposed, network.Service{Key: s.Key, Ports: s.Ports, Backends: p.Local})
		case !p.Mesh && onMesh[p.Service]:
			s.Key += "/host" // these ports have their own backends
		}
		published = append(published, s)
	}
	return published, exposed
}

func hostPorts(ports []manifest.Port) []network.Port {
	var out []network.Port
	for _, p := range ports {
		addr, _ := netip.ParseAddr(p.HostIP) // the zero Addr means all addresses
		protocol := network.Protocol(p.Proto())
		out = append(out, network.Port{HostIP: addr, HostPort: p.Published, Protocol: protocol, Target: p.Target})
	}
	return out
}

// newPorts are the host ports of the task's service that are not published yet, or not because another program holds them: only those are to be looked at.
func (w *Worker) newPorts(view *state.View, a *converge.Assignment) []network.Port {
	key := a.Key()
	if a.Spec.NetworkMode != "" {
		return nil
	}
	svc, _ := view.Services.Get(key)
	spec := &a.Spec
	if target := view.Specs.Ref(svc.Value.Target); target != nil {
		spec = &target.Value.Service
	}
	ports := hostPorts(endpoints.Ports(&svc.Value, spec))
	if slices.ContainsFunc(w.published, func(s network.Service) bool { return s.Key == key && len(s.Backends) > 0 }) {
		ports = slices.DeleteFunc(ports, func(p network.Port) bool {
			return !slices.ContainsFunc(w.held, func(h network.PortTaken) bool { return h.HostPort == p.HostPort && h.Protocol == p.Protocol })
		})
	}
	return ports
}
