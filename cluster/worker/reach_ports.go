package worker

import (
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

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

// newPorts returns the host ports of the task's service that must be checked for conflicts: those that are not
// published yet, or that another program holds.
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
			return !slices.ContainsFunc(w.takenPorts, func(h network.PortTaken) bool {
				return h.HostPort == p.HostPort && h.Protocol == p.Protocol
			})
		})
	}
	return ports
}

// backendAddress returns the address at which a task accepts external connections, on its first network that is not
// internal.
func backendAddress(t *state.Task, spec *manifest.Service, nets map[string]network.Network) netip.Addr {
	for _, at := range spec.Networks {
		if n, ok := nets[at.Network]; ok && !n.Internal {
			if a, err := netip.ParseAddr(t.Addrs[at.Network]); err == nil {
				return a
			}
		}
	}
	return netip.Addr{}
}
