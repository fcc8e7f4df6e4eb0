package reach

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Proxy describes the internal routes that this node's ingress proxy is ready to serve.
type Proxy struct {
	Port         uint16           // on 127.0.0.1
	Destinations []netip.AddrPort // ports of virtual IPs
}

// SetProxy redirects the destinations to the proxy at the next update, which then closes the channel.
func (m *Manager) SetProxy(p Proxy, applied chan struct{}) {
	m.proxy = p
	m.proxyApplied = applied
}

func (m *Manager) acknowledgeProxy() {
	if m.proxyApplied != nil {
		close(m.proxyApplied)
		m.proxyApplied = nil
	}
}

// routedServices returns the local task ports that other nodes' proxies use, and the services whose
// remote tasks this node's proxy uses.
func (m *Manager) routedServices(view *state.View) (exposed, remote []network.Service) {
	seen, isRemote := map[netip.AddrPort]bool{}, map[string]bool{}
	add := func(t endpoints.Task, port uint16) {
		addr := netip.AddrPortFrom(routes.TaskAddr(view, t, m.cfg.Node), port)
		isUsable := addr.IsValid() && port != 0 && t.Manifest.NetworkMode == ""
		if t.Node != m.cfg.Node {
			isRemote[t.Key()] = isRemote[t.Key()] || !routes.HasRepeatedAddress(view, t)
		} else if isUsable && !seen[addr] {
			seen[addr] = true
			ports := []network.Port{{Protocol: network.TCP, Target: port}}
			exposed = append(exposed, network.Service{Key: t.Key(), Ports: ports, Backends: []netip.Addr{addr.Addr()}})
		}
	}
	if view.Nodes.Len() < 2 {
		return nil, nil
	}
	for _, r := range routes.List(view, endpoints.Observer{}, m.routed.Services(view)) {
		for _, t := range r.Service.Tasks {
			add(t, r.On(t).Port)
		}
		for _, helper := range r.AllHelpers(endpoints.Observer{}) {
			for _, t := range helper.Service.Tasks {
				add(t, helper.Port)
			}
		}
	}
	for _, key := range state.Keys(isRemote) {
		remote = append(remote, network.Service{Key: key, Remote: isRemote[key]})
	}
	return exposed, remote
}

// redirectToProxy marks the ports of virtual IPs that have an internal route.
func (m *Manager) redirectToProxy(services []endpoints.Service, vips []network.VirtualIP, visible visibility) {
	for _, destination := range m.proxy.Destinations {
		i := slices.IndexFunc(vips, func(vip network.VirtualIP) bool { return vip.Addr == destination.Addr() })
		if i < 0 {
			continue
		}
		vip, text := &vips[i], destination.Addr().String()
		for _, s := range services {
			if slices.Contains(s.VirtualIPs(vip.Network), text) {
				clients := m.permittedClients(services, targetsOf(s, destination.Port()), vip.Network, visible)
				vip.Proxied = append(vip.Proxied, network.ProxiedPort{Port: destination.Port(), Clients: clients})
			}
		}
	}
}

// proxyTarget is a port of a task to which the proxy may send a client's requests.
type proxyTarget struct {
	endpoints.Task
	port uint16
}

func targetsOf(s endpoints.Service, port uint16) (all []proxyTarget) {
	for _, t := range endpoints.Resolve(s.Tasks) {
		all = append(all, proxyTarget{t, port})
	}
	return all
}

// targetsOfDestinations represents a destination without tasks by its spec. A connection to the proxy may still be open
// when a task starts, so the policy must apply already.
func targetsOfDestinations(destinations []endpoints.Destination) (all []proxyTarget) {
	for _, d := range destinations {
		targets := targetsOf(d.Service, d.Port)
		if len(targets) == 0 {
			stack, name, _ := strings.Cut(d.Service.Key, "/")
			spec := d.Service.Manifest
			future := endpoints.Task{Task: &state.Task{Stack: stack, Service: name}, Manifest: spec, Machine: spec.Machine()}
			targets = []proxyTarget{{future, d.Port}}
		}
		all = append(all, targets...)
	}
	return all
}

// permittedClients returns the local tasks that network policy lets reach every target.
// Other clients bypass the proxy, so the firewall decides about them.
func (m *Manager) permittedClients(
	services []endpoints.Service, targets []proxyTarget, id string, visible visibility,
) (clients []netip.Addr) {
	for _, s := range services {
		for _, client := range s.Tasks {
			isDenied := func(t proxyTarget) bool {
				isSeen := manifest.CanSee(client.Machine, t.Machine, visible.overlays[id])
				return !isSeen || !endpoints.Permits(client, t.Task, id, "tcp", t.port)
			}
			isLocal := client.Node == m.cfg.Node && client.Addr(id).IsValid()
			if isLocal && len(targets) > 0 && !slices.ContainsFunc(targets, isDenied) {
				clients = append(clients, client.Addr(id))
			}
		}
	}
	return clients
}
