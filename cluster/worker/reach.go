package worker

import (
	"context"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// makeReachable updates peers, virtual IPs, published ports and DNS. It runs before the actions of
// the same pass, so a task gets no new connection from this node once it is told to stop.
func (w *Worker) makeReachable(ctx context.Context, view *state.View, assigned []converge.Assignment) {
	peers := w.peersOf(view)
	services := endpoints.Services(view,
		endpoints.Observer{Node: w.cfg.Node, Reports: w.lastReports, Avoid: w.reach.avoid})
	visible := w.visibilityIn(view)
	records, vips := w.discovery(view, services, peers, visible)
	ports := endpoints.Publish(view, services, w.cfg.Node)
	published, exposed := publications(view, ports)
	routed, routedRemote := w.routedServices(view)
	exposed = w.reach.exposures.update(append(exposed, routed...), assigned, time.Now())
	w.redirectToProxy(services, vips, visible)
	w.addMeshHosts(view, append(routedRemote, published...), peers)
	self, _ := view.Nodes.Get(w.cfg.Node)
	block, _ := netip.ParsePrefix(self.Value.Block) // invalid until the node has registered

	w.applyPolicy(ctx, view, services, peers, visible)
	ipv6 := w.planIPv6(view, services, peers, vips, visible)
	w.applyPeers(ctx, peers)
	w.applyIPv6(ctx, ipv6)
	w.applyBalancing(ctx, network.Balancing{
		Block: block, VirtualIPs: vips, Exposed: exposed, ProxyPort: w.reach.proxy.Port,
		Lost: lostAddresses(view, peers), PublicMesh: publicMeshOf(view, block),
	})
	w.acknowledgeProxy()
	w.applyPublished(ctx, append(published, w.dynamicPublications(assigned)...))
	w.reportUnpublished(ports, assigned)
	w.applyNames(ctx, network.Names{
		Domain: w.cfg.Domain, Records: records, Clients: dnsClients(assigned), LANs: w.localLANs(view),
		Tasks: dnsNamespaces(assigned),
	})
	w.updateHostNames(assigned, services, self.Value.Addr)
}

func (w *Worker) applyPeers(ctx context.Context, peers []network.Peer) {
	if w.peersErr != "" || !reflect.DeepEqual(peers, w.peers) {
		w.peers = peers
		w.warnOnChange(&w.peersErr, "overlay", w.cfg.Network.SetPeers(ctx, peers))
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
	if w.publishErr == "" && !recheck && reflect.DeepEqual(services, w.published) {
		return
	}
	err, held := w.cfg.Network.SetPublished(ctx, services), new(network.HeldError)
	errors.As(err, &held)
	w.published, w.takenPorts, w.reach.publishedAt = services, held.Ports, time.Now()
	w.warnOnChange(&w.publishErr, "published ports", err)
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
