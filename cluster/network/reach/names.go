package reach

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// discovery returns the records and virtual IPs for all services on this node's networks.
func (m *Manager) discovery(
	view *state.View, services []endpoints.Service, peers []network.Peer, visible visibility,
) (map[string][]names.Record, []network.VirtualIP) {
	byNode := map[string]network.Peer{}
	for _, p := range peers {
		byNode[p.Node] = p
	}
	records := map[string][]names.Record{}
	var vips []network.VirtualIP
	clusterIPs := m.usableClusterIPs(view)
	reachable := map[string][]endpoints.Service{} // by network, each with its routable tasks
	for _, s := range services {
		for _, id := range m.localNetworksOf(s) {
			_, isMacvlan := LANOf(view, id, m.cfg.Node)
			routable := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool {
				addr, peer := t.Addr(id), byNode[t.Node]
				hasRoute := t.Node == m.cfg.Node || peer.Block.Contains(addr) || slices.Contains(peer.Hosts[id], addr)
				return addr.IsValid() && (hasRoute || isMacvlan)
			})
			if len(clusterIPs) > 0 {
				reached := s
				reached.Tasks = routable
				reachable[id] = append(reachable[id], reached)
			}
			add := func(more []names.Record) {
				more = withoutOmittedName(more, s, id)
				if !s.IsSeenFrom(visible.machine, visible.overlays[id]) {
					more = markElsewhere(more)
				}
				records[id] = append(records[id], more...)
			}
			if !s.Balanced {
				add(legacyRecords(visible.preferSeen(routable, id), id))
				continue
			}
			vip := network.VirtualIP{Network: id, Addr: m.virtualIP(s.VIPs[id], id)}
			isHandedOver := slices.ContainsFunc(clusterIPs, func(ip state.ClusterIP) bool { return ip.Addr == s.VIPs[id] })
			if isMacvlan || isHandedOver { // macvlan traffic does not pass through the node
				vip.Addr = netip.Addr{}
			}
			serving := visible.preferSeen(endpoints.Resolve(routable), id)
			if len(s.Manifest.Frontends) > 0 {
				serving = endpoints.ReadyOrAwaited(routable)
			}
			vip.Backends = endpoints.Addrs(serving, id) // peers need the names of tasks before those listen
			seen, hidden := visible.split(routable, id)
			for _, addr := range s.VirtualIPs(id) {
				own := balance(s, serving, seen, id)
				own.Addr = m.virtualIP(addr, id)
				if own.Addr.IsValid() && vip.Addr.IsValid() {
					vips = append(vips, own)
				}
			}
			// Task records come first so that a reverse lookup returns a name for that same address.
			add(m.slotRecords(view, seen, id))
			add(markElsewhere(m.slotRecords(view, hidden, id)))
			add(m.serviceRecords(s, vip))
			add(groupRecords(s, serving, id))
			add(frontendRecords(s, routable, vip))
		}
	}
	for _, ip := range clusterIPs {
		backends := endpoints.Behind(ip, reachable[ip.Network])
		vip := m.clusterVIP(ip, backends, services, visible)
		vips = append(vips, vip)
		records[ip.Network] = withClusterIP(records[ip.Network], ip.Name, vip)
	}
	return records, vips
}

// specsOf returns the distinct specs of a service and its tasks.
func specsOf(s endpoints.Service) []*manifest.Service {
	out := []*manifest.Service{s.Manifest}
	for _, t := range s.Tasks {
		if !slices.Contains(out, t.Manifest) {
			out = append(out, t.Manifest)
		}
	}
	return out
}

func (m *Manager) localNetworksOf(s endpoints.Service) []string {
	var out []string
	for _, spec := range specsOf(s) {
		for _, at := range spec.Networks {
			if _, here := m.pass.Networks[at.Network]; here && spec.NetworkMode == "" && !slices.Contains(out, at.Network) {
				out = append(out, at.Network)
			}
		}
	}
	return out
}

// virtualIP parses a virtual IP on a network, or returns the zero Addr. One inside an ipam
// subnet is unusable, because tasks would look for it on their own link.
func (m *Manager) virtualIP(addr, id string) netip.Addr {
	vip, err := netip.ParseAddr(addr)
	if _, ok := m.cfg.Network.(Balancer); !ok || err != nil || m.pass.Networks[id].Subnet.Contains(vip) {
		return netip.Addr{}
	}
	return vip
}

// publicHosts are left to the public DNS, although a service and its stack may spell one. The list is short, because
// proxies call names such as web.shop or sonarr.tv.
var publicHosts = []string{
	"docker.io", "ghcr.io", "github.com", "gitlab.com", "healthchecks.io", "matrix.org", "ntfy.sh", "plex.tv", "quay.io",
	"sentry.io", "trakt.tv",
}

// withoutPublicHosts filters generated names. An alias is a declaration, and may hide any host.
func withoutPublicHosts(generated []string) []string {
	return slices.DeleteFunc(slices.Clone(generated), func(name string) bool { return slices.Contains(publicHosts, name) })
}

// serviceRecords returns the records of the service's names and that of tasks.NAME.
func (m *Manager) serviceRecords(s endpoints.Service, vip network.VirtualIP) []names.Record {
	stack, name, _ := strings.Cut(s.Key, "/")
	local := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Node == m.cfg.Node })
	service := names.Record{
		Stack:     stack,
		Names:     withoutPublicHosts([]string{name + "." + stack, name}),
		Derived:   []string{stack + "_" + name},
		Qualified: true,
		Addrs:     vip.Backends,
		VIP:       vip.Addr,
		Members:   endpoints.Addrs(local, vip.Network),
		Ports:     servicePorts(s.Manifest),
	}
	if project := s.Manifest.Project; project != "" {
		service.Derived = withoutPublicHosts(append(service.Derived, name+"."+project, project+"_"+name))
	}
	if s.IsReplaced { // its own stack must not prefer it to a successor with the same name
		service.Stack = ""
	}
	var aliases []string
	for _, spec := range specsOf(s) {
		aliases = append(aliases, endpoints.Aliases(spec, vip.Network)...)
	}
	slices.Sort(aliases)
	var aliasRecords []names.Record
	for _, alias := range slices.Compact(aliases) {
		at := slices.IndexFunc(s.NamedVIPs, func(ip state.ClusterIP) bool { return ip.Network == vip.Network && ip.Name == alias })
		if at < 0 || !vip.Addr.IsValid() {
			service.Names = append(service.Names, alias)
			continue
		}
		own := service
		own.Names = []string{alias}
		own.Derived = nil
		own.VIP = m.virtualIP(s.NamedVIPs[at].Addr, vip.Network)
		aliasRecords = append(aliasRecords, own)
	}
	return append([]names.Record{service, {
		Stack:     service.Stack,
		Names:     []string{"tasks." + name + "." + stack, "tasks." + name},
		Derived:   []string{"tasks." + stack + "_" + name},
		Ports:     service.Ports,
		Qualified: true,
		Addrs:     vip.Backends,
	}}, aliasRecords...)
}

// groupRecords returns stable.NAME and canary.NAME for a service with canary steps.
func groupRecords(s endpoints.Service, serving []endpoints.Task, id string) []names.Record {
	if len(s.Manifest.Canary) == 0 {
		return nil
	}
	stack, name, _ := strings.Cut(s.Key, "/")
	record := func(group string, tasks []endpoints.Task) names.Record {
		return names.Record{
			Stack: stack, Derived: []string{group + "." + name + "." + stack, group + "." + name}, Qualified: true,
			Addrs: endpoints.Addrs(tasks, id), Ports: servicePorts(s.Manifest), NoReverse: true,
		}
	}
	stable, canary := s.Groups(serving)
	return []names.Record{record("stable", stable), record("canary", canary)}
}

// slotRecords returns the names of single tasks: their host names and Compose's container names.
func (m *Manager) slotRecords(view *state.View, tasks []endpoints.Task, id string) []names.Record {
	slots := map[int][]endpoints.Task{}
	for _, t := range tasks {
		if t.Desired == state.DesiredRun && t.Ended.IsZero() {
			slots[t.Slot] = append(slots[t.Slot], t)
		}
	}
	var out []names.Record
	for _, slot := range state.Keys(slots) {
		// Peers look each other up in order to become ready, so readiness only breaks a tie.
		best := endpoints.Resolve(slots[slot])
		for _, t := range slots[slot] {
			r := names.Record{Stack: t.Stack, Qualified: true, Addrs: []netip.Addr{t.Addr(id)}}
			countsFromOne := t.Manifest.DNS.Domain == "" // db-1 would otherwise name the pod db-0
			if countsFromOne && (len(best) == 0 || slices.Contains(best, t)) {
				parts := []string{t.Stack, t.Service, strconv.Itoa(slot)}
				r.Derived = append(names.TaskNames(t.Stack, t.Service, slot),
					strings.Join(parts, "-"), strings.Join(parts, "_"))
				if parts[0] = t.Manifest.Project; parts[0] != "" {
					r.Derived = append(r.Derived, strings.Join(parts, "-"), strings.Join(parts, "_"))
				}
			}
			if countsFromOne && t.Manifest.Stateful {
				r.Names = names.TaskNames(t.Stack, t.Service, slot)
			}
			if manifest.Templated(t.Manifest.Hostname) {
				r.Derived = append(r.Derived, m.cfg.Hostname(view, t))
			}
			if t.Manifest.Domainname != "" {
				r.Derived = append(r.Derived, m.cfg.Hostname(view, t)+"."+t.Manifest.Domainname)
			}
			if len(r.Names)+len(r.Derived) > 0 {
				out = append(out, r)
			}
		}
	}
	return out
}

// legacyRecords returns the records of a service without [state.Service.Balanced]. They are those
// of the versions before virtual IPs, so that an upgrade changes no answer.
func legacyRecords(tasks []endpoints.Task, id string) []names.Record {
	if len(tasks) == 0 {
		return nil
	}
	first := tasks[0]
	generated := withoutPublicHosts(names.ServiceNames(first.Stack, first.Service))
	out := []names.Record{{
		Stack: first.Stack,
		Names: append(generated, endpoints.Aliases(first.Manifest, id)...),
		Addrs: endpoints.Addrs(endpoints.Ready(tasks), id),
		Ports: servicePorts(first.Manifest),
	}}
	for _, t := range tasks {
		if t.Manifest.Stateful && t.Desired == state.DesiredRun {
			own := names.TaskNames(t.Stack, t.Service, t.Slot)
			out = append(out, names.Record{Stack: t.Stack, Names: own, Addrs: []netip.Addr{t.Addr(id)}})
		}
	}
	return out
}

// dnsClients describes the local tasks to the DNS server.
func dnsClients(assigned []converge.Assignment) []names.Client {
	var out []names.Client
	for i := range assigned {
		a := &assigned[i]
		if a.Spec.NetworkMode != "" {
			continue
		}
		c := names.Client{
			Stack: a.Stack, Resolvers: a.Spec.DNS.Servers, Routing: RoutingOf(&a.Spec), Lookups: lookupsOf(a),
			Domain: a.Spec.DNS.Domain, Aliases: a.Spec.DNS.Aliases, Listed: a.Spec.Machine() != "",
		}
		for _, at := range a.Spec.Networks {
			if addr, err := netip.ParseAddr(a.Addrs[at.Network]); err == nil {
				c.Addrs, c.Networks = append(c.Addrs, addr), append(c.Networks, at.Network)
			}
		}
		out = append(out, c)
	}
	return out
}

// lookupsOf keeps the queries of a task that can change its routes in its VPN.
func lookupsOf(a *converge.Assignment) names.Lookups {
	switch {
	case RoutingOf(&a.Spec) == names.RoutingManaged || a.KeepsNodeLookups:
		return names.LookupsOfNode
	case hasEgressRules(&a.Spec):
		return names.LookupsRouted
	}
	return names.LookupsOwn
}

func hasEgressRules(spec *manifest.Service) bool {
	return spec.Allow != nil && spec.Allow.Egress != nil
}

// dnsNamespaces returns the tasks whose network namespaces DNS needs, by their first address. Egress rules never
// block DNS, so a task with such rules is served from the node, unless it has a firewall of its own.
func dnsNamespaces(assigned []converge.Assignment) map[netip.Addr]string {
	out := map[netip.Addr]string{}
	for i := range assigned {
		a := &assigned[i]
		isNeeded := RoutingOf(&a.Spec) != names.RoutingManaged || (len(a.Spec.DNS.Servers) > 0 && !hasEgressRules(&a.Spec))
		// Two tasks of a slot can have the same address, but only one of them has started.
		if addr := FirstAddr(a); isNeeded && addr.IsValid() && (out[addr] == "" || a.Last.Attempt > 0) {
			out[addr] = a.ID
		}
	}
	return out
}

// RoutingOf reports whether a service can change its routes, and whether it looks like a VPN client.
func RoutingOf(spec *manifest.Service) names.Routing {
	canRoute, hasTunnel := false, spec.Sysctls["net.ipv4.conf.all.src_valid_mark"] == "1" // for WireGuard
	for i := range spec.Containers {
		c := &spec.Containers[i]
		canRoute = canRoute || c.Privileged || slices.Contains(c.CapAdd, "NET_ADMIN") || slices.Contains(c.CapAdd, "ALL")
		hasTunnel = hasTunnel || slices.ContainsFunc(c.Devices, func(d manifest.Device) bool {
			return d.Source == "/dev/net/tun"
		})
	}
	switch {
	case !canRoute:
		return names.RoutingManaged
	case hasTunnel:
		return names.RoutingTunnel
	}
	return names.RoutingOwn
}
