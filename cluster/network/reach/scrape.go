package reach

import (
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// scrapedServices lets Prometheus on any node reach the ports that tasks declare for it. It returns the local ports to
// expose, and the services with remote ones. Their labels say nothing about trust, so a restricted worker in the cluster,
// a network policy or an internal network keeps them closed.
func scrapedServices(view *state.View, services []endpoints.Service, self string) (exposed, remote []network.Service) {
	if view.Nodes.Len() < 2 || hasRestrictedWorker(view) {
		return nil, nil
	}
	for _, s := range services {
		isRemote := false
		for _, t := range s.Tasks {
			ports := scrapedPorts(t)
			switch {
			case len(ports) == 0:
			case t.Node != self:
				isRemote = true
			default:
				exposed = append(exposed, network.Service{Key: s.Key, Ports: ports, Backends: externalAddrs(view, t)})
			}
		}
		if isRemote {
			remote = append(remote, network.Service{Key: s.Key, Remote: !hasListedTask(s)}) // their subnets may repeat
		}
	}
	return slices.DeleteFunc(exposed, func(s network.Service) bool { return len(s.Backends) == 0 }), remote
}

func hasRestrictedWorker(view *state.View) bool {
	for _, e := range view.Nodes.All() {
		if e.Value.Restricted {
			return true
		}
	}
	return false
}

func scrapedPorts(t endpoints.Task) (ports []network.Port) {
	if allow := t.Manifest.Allow; t.Manifest.NetworkMode != "" || allow != nil && allow.Ingress != nil {
		return nil
	}
	for i := range t.Manifest.Containers {
		if target, _ := t.Manifest.ScrapeTarget(i); target.Port != 0 { // rendering has reported invalid labels
			ports = append(ports, network.Port{Protocol: network.TCP, Target: target.Port})
		}
	}
	return ports
}

func externalAddrs(view *state.View, t endpoints.Task) (addrs []netip.Addr) {
	for _, at := range t.Manifest.Networks {
		n, _ := view.Networks.Get(at.Network)
		own := n.Value.On(t.Node)
		if addr := t.Addr(at.Network); addr.IsValid() && !own.Internal && own.Macvlan == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
