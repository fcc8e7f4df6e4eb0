package reach

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DynamicPorts returns the host ports that were chosen for a task.
func DynamicPorts(a *converge.Assignment) (out []network.Port) {
	for _, p := range a.Spec.DynamicPorts {
		for _, protocol := range []network.Protocol{"tcp", "udp"} {
			out = append(out, network.Port{HostPort: a.Ports[p.Name], Protocol: protocol, Target: cmp.Or(p.Target, a.Ports[p.Name])})
		}
	}
	return out
}

// dynamicPublications opens the dynamic ports of the running tasks.
func (m *Manager) dynamicPublications(assigned []converge.Assignment) (out []network.Service) {
	for i := range assigned {
		a := &assigned[i]
		if len(a.Ports) == 0 || a.Desired != state.DesiredRun || m.pass.Reports[a.ID].Phase != state.PhaseRunning {
			continue
		}
		if addr := BackendAddress(&a.Task, &a.Spec, m.pass.Networks); addr.IsValid() {
			out = append(out, network.Service{Key: a.ID, Ports: DynamicPorts(a), Backends: []netip.Addr{addr}})
		}
	}
	return out
}

// FirstAddr returns a task's address on the first network that gives it one.
func FirstAddr(a *converge.Assignment) netip.Addr {
	for _, at := range a.Spec.Networks {
		if addr, err := netip.ParseAddr(a.Addrs[at.Network]); err == nil {
			return addr
		}
	}
	return netip.Addr{}
}

// publications returns the ports that this node opens, and the local tasks that the mesh may reach.
func publications(view *state.View, all []endpoints.Publication) (published, exposed []network.Service) {
	onMesh := map[string]bool{}
	for _, p := range all {
		onMesh[p.Service] = onMesh[p.Service] || p.Mesh
	}
	uses := map[string]int{}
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
		if uses[s.Key]++; uses[s.Key] > 1 { // so have these, during a replacement
			s.Key += "/" + strconv.Itoa(uses[s.Key])
		}
		published = append(published, s)
	}
	return published, exposed
}

// findUnpublished returns the value of [Result.Unpublished].
func (m *Manager) findUnpublished(all []endpoints.Publication) map[string]string {
	problems := map[string]string{}
	for _, pub := range all {
		for service, p := range pub.Displaced {
			problems[service] = fmt.Sprintf("port %d/%s leads to %s; publish a different port", p.Published, p.Proto(), pub.Service)
		}
		for _, held := range m.takenPorts {
			if includesPort(hostPorts(pub.Ports), held) {
				problems[pub.Service] = held.Describe()
				break
			}
		}
	}
	return problems
}

// describeLocalPorts describes the taken ports of the services that run on this node. No client depends on a forwarded one.
func describeLocalPorts(services []network.Service, taken []network.PortTaken) string {
	local := &network.HeldError{}
	for _, held := range taken {
		if slices.ContainsFunc(services, func(s network.Service) bool { return !s.Remote && includesPort(s.Ports, held) }) {
			local.Ports = append(local.Ports, held)
		}
	}
	return local.Error()
}

func includesPort(ports []network.Port, held network.PortTaken) bool {
	return slices.ContainsFunc(ports, func(p network.Port) bool {
		if p.HostIP == netip.IPv4Unspecified() {
			p.HostIP = netip.Addr{}
		}
		return p == held.Port
	})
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

// NewPorts returns the host ports of the task's service that must be checked for conflicts: those that are not
// published yet, or that another program holds.
func (m *Manager) NewPorts(view *state.View, a *converge.Assignment) []network.Port {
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
	if slices.ContainsFunc(m.published, func(s network.Service) bool { return s.Key == key && len(s.Backends) > 0 }) {
		ports = slices.DeleteFunc(ports, func(p network.Port) bool {
			return !slices.ContainsFunc(m.takenPorts, func(h network.PortTaken) bool {
				return h.HostPort == p.HostPort && h.Protocol == p.Protocol
			})
		})
	}
	return ports
}

// BackendAddress returns the address at which a task accepts external connections, on its first network that is not
// internal.
func BackendAddress(t *state.Task, spec *manifest.Service, nets map[string]network.Network) netip.Addr {
	for _, at := range spec.Networks {
		if n, ok := nets[at.Network]; ok && !n.Internal {
			if a, err := netip.ParseAddr(t.Addrs[at.Network]); err == nil {
				return a
			}
		}
	}
	return netip.Addr{}
}
