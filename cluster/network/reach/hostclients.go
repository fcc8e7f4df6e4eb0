package reach

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file serves the pods that are on the host's network and use Services; see [manifest.DNS.Network]. The kernel
// cannot tell their packets from those of the host, so they count as one client for each network.

// hostTasks returns those pods by network, oldest first.
func (m *Manager) hostTasks() (byNetwork map[string][]*converge.Assignment) {
	for i := range m.pass.Assigned {
		a := &m.pass.Assigned[i]
		id := a.Spec.DNS.Network
		if _, isHere := m.pass.Networks[id]; !isHere || a.Addrs[id] == "" || !a.Ended.IsZero() {
			continue
		}
		if byNetwork == nil {
			byNetwork = map[string][]*converge.Assignment{}
		}
		byNetwork[id] = append(byNetwork[id], a)
	}
	for _, tasks := range byNetwork {
		slices.SortStableFunc(tasks, func(a, b *converge.Assignment) int { return a.Made.Compare(b.Made) })
	}
	return byNetwork
}

// hostClients returns the networks whose virtual IPs the host reaches.
func (m *Manager) hostClients(services []endpoints.Service) (clients []network.HostClient) {
	byNetwork := m.hostTasks()
	for _, id := range state.Keys(byNetwork) {
		source, _ := netip.ParseAddr(byNetwork[id][0].Addrs[id])
		client := network.HostClient{Network: id, Source: source}
		for _, s := range services {
			for _, t := range s.Tasks {
				if t.Node != m.cfg.Node && t.Addr(id).IsValid() && isCalledDirectly(t.Manifest) {
					client.Direct = append(client.Direct, t.Addr(id))
				}
			}
		}
		slices.SortFunc(client.Direct, netip.Addr.Compare)
		client.Direct = slices.Compact(client.Direct)
		clients = append(clients, client)
	}
	return clients
}

// isCalledDirectly reports whether a headless Service leads to the tasks. Those with ingress rules are left out, because
// they would no longer recognize the node's own proxy by its source.
func isCalledDirectly(spec *manifest.Service) bool {
	hasRules := spec.Allow != nil && spec.Allow.Ingress != nil
	return !hasRules && slices.ContainsFunc(spec.Frontends, func(f manifest.Frontend) bool { return f.Headless })
}

// hostDNSClients describes those pods to the DNS server. Their queries come from the gateway.
func (m *Manager) hostDNSClients() (clients []names.Client) {
	byNetwork := m.hostTasks()
	for _, id := range state.Keys(byNetwork) {
		c := names.Client{Addrs: []netip.Addr{m.pass.Networks[id].Gateway}, Networks: []string{id}, Aliases: map[string]string{}}
		for _, a := range byNetwork[id] {
			c.Stack, c.Domain, c.Listed = a.Stack, a.Spec.DNS.Domain, a.Spec.Machine() != ""
			maps.Copy(c.Aliases, a.Spec.DNS.Aliases)
		}
		clients = append(clients, c)
	}
	return clients
}
