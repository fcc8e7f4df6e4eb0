package reach

import (
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file builds the virtual IPs and DNS records of Kubernetes Services.

// usableClusterIPs returns the cluster IPs on this node's networks. See also [Manager.virtualIP].
func (m *Manager) usableClusterIPs(view *state.View) []state.ClusterIP {
	if _, ok := m.cfg.Network.(Balancer); !ok {
		return nil
	}
	return slices.DeleteFunc(endpoints.ClusterIPs(view), func(ip state.ClusterIP) bool {
		local, isHere := m.pass.Networks[ip.Network]
		addr, err := netip.ParseAddr(ip.Addr)
		return !isHere || err != nil || local.Subnet.Contains(addr)
	})
}

// clusterVIP returns the virtual IP that leads to the backends of a usable cluster IP.
func (m *Manager) clusterVIP(
	ip state.ClusterIP, backends, all []endpoints.Service, visible visibility,
) network.VirtualIP {
	vip := network.VirtualIP{Network: ip.Network, Addr: netip.MustParseAddr(ip.Addr)}
	for _, s := range backends {
		vip.Backends = append(vip.Backends, endpoints.Addrs(s.Tasks, ip.Network)...)
		if vip.Weight == 0 {
			vip.Canary, vip.Weight = s.CanaryShare(s.Tasks, ip.Network)
		}
		if f := s.Manifest.Frontend(ip.Name); f == nil || f.Slot == 0 { // the Service of one pod translates no port
			vip.Translated = mergeTranslations(vip.Translated, frontendPorts(s.Tasks, ip.Network))
		}
	}
	vip.Translated = withoutIdentities(vip.Translated, len(vip.Backends))
	for i := 0; i < len(all) && !slices.ContainsFunc(backends, endpoints.Service.CanAnswer); i++ {
		if f := all[i].Manifest.Frontend(ip.Name); f != nil && f.Slot == 0 {
			vip.Translated = withKeptUDP(vip.Translated, all[i].Tasks, ip.Network)
		}
	}
	owner, ports := endpoints.RoutedPorts(ip, backends)
	for _, destination := range m.proxy.Destinations {
		if destination.Addr() != vip.Addr {
			continue
		}
		var targets []proxyTarget
		if named := endpoints.Destinations(ip, destination.Port(), all); named != nil {
			targets = targetsOfDestinations(named)
		} else if port := ports[destination.Port()]; port != 0 {
			targets = targetsOf(owner, port)
		} else {
			continue
		}
		clients := m.permittedClients(all, targets, ip.Network, visible)
		vip.Proxied = append(vip.Proxied, network.ProxiedPort{Port: destination.Port(), Clients: clients})
	}
	return vip
}

func mergeTranslations(into, more []network.Translation) []network.Translation {
	for _, t := range more {
		at := slices.IndexFunc(into, func(o network.Translation) bool {
			return o.Protocol == t.Protocol && o.Port == t.Port && o.Target == t.Target
		})
		if at < 0 {
			into = append(into, t)
		} else {
			into[at].Backends = append(into[at].Backends, t.Backends...)
		}
	}
	return into
}

// withClusterIP replaces the records that services have for a frontend with one for its own address.
//
//inplace:ok a copy for each address would take quadratic time
func withClusterIP(records []names.Record, name string, vip network.VirtualIP) []names.Record {
	own := names.Record{Names: []string{name}, VIP: vip.Addr, Addrs: vip.Backends, NoReverse: true}
	isFrontend := func(r names.Record) bool { return slices.Equal(r.Names, own.Names) }
	if i := slices.IndexFunc(records, isFrontend); i >= 0 {
		own.Stack = records[i].Stack
		own.Ports = records[i].Ports
	}
	return append(slices.DeleteFunc(records, isFrontend), own)
}

// HasReadyFrontend reports whether one of a spec's frontends has a cluster IP with a backend, as after a rename.
func HasReadyFrontend(view *state.View, spec *manifest.Service) bool {
	return slices.ContainsFunc(endpoints.ClusterIPs(view), func(ip state.ClusterIP) bool {
		return spec.Frontend(ip.Name) != nil && len(endpoints.Behind(ip, endpoints.Services(view, endpoints.Observer{}))) > 0
	})
}
