package worker

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// publications returns the ports that this node opens, and the local tasks that the mesh may reach.
func publications(view *state.View, all []endpoints.Publication) (published, exposed []network.Service) {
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
			exposed = append(exposed, network.Service{Key: s.Key, Ports: hostPorts(p.LocalPorts), Backends: p.Local})
		case !p.Mesh && onMesh[p.Service]:
			s.Key += "/host" // these ports have their own backends
		}
		published = append(published, s)
	}
	return published, exposed
}

// reportUnpublished adds to the reports of running tasks which of their host ports leads somewhere else.
func (w *Worker) reportUnpublished(all []endpoints.Publication, assigned []converge.Assignment) {
	problems := map[string]string{} // by service
	for _, pub := range all {
		for service, p := range pub.Displaced {
			problems[service] = fmt.Sprintf("port %d/%s leads to %s; publish a different port", p.Published, p.Proto(), pub.Service)
		}
		for _, held := range w.takenPorts {
			isHeld := func(p network.Port) bool {
				if p.HostIP == netip.IPv4Unspecified() {
					p.HostIP = netip.Addr{}
				}
				return p == held.Port
			}
			if slices.ContainsFunc(hostPorts(pub.Ports), isHeld) {
				problems[pub.Service] = held.Describe()
				break
			}
		}
	}
	for i := range assigned {
		a := &assigned[i]
		report, ok := w.lastReports[a.ID]
		if !ok {
			continue
		}
		report.Unpublished = state.Reason{}
		if problem := problems[a.Key()]; problem != "" && report.Running() {
			report.Unpublished = state.Reason{ID: ReasonPortTaken, Message: problem}
		}
		w.lastReports[a.ID] = report
	}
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
