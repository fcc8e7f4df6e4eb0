package reach

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file builds the DNS records and the port translations of frontends.

// frontendRecords returns a record for each frontend of a service. A name that only tasks of an earlier spec have
// stays until they are replaced.
func frontendRecords(s endpoints.Service, tasks []endpoints.Task, vip network.VirtualIP) (out []names.Record) {
	stack, _, _ := strings.Cut(s.Key, "/")
	for _, spec := range specsOf(s) {
		for _, f := range spec.Frontends {
			if slices.ContainsFunc(out, func(r names.Record) bool { return r.Names[0] == f.Name }) {
				continue
			}
			r := names.Record{Stack: stack, Names: []string{f.Name}, NoReverse: true, VIP: vip.Addr, Addrs: vip.Backends}
			if f.Headless {
				r = names.Record{Stack: stack, Names: r.Names, NoReverse: true}
				r.Addrs = endpoints.Addrs(HeadlessTasks(f, tasks), vip.Network)
			}
			for _, p := range f.Ports {
				port := names.ServicePort{Name: p.Name, Port: p.Port, Protocol: p.Protocol}
				if !r.VIP.IsValid() {
					port.Port = p.Target
				}
				r.Ports = append(r.Ports, port)
			}
			out = append(out, r)
		}
	}
	return out
}

// HeadlessTasks returns the tasks that the name of a headless frontend leads to.
func HeadlessTasks(f manifest.Frontend, tasks []endpoints.Task) []endpoints.Task {
	tasks = endpoints.Filter(tasks, func(t endpoints.Task) bool {
		return t.Desired == state.DesiredRun && t.Ended.IsZero() && (f.Slot == 0 || t.Slot == f.Slot)
	})
	if f.NotReady {
		return tasks
	}
	return endpoints.Ready(tasks)
}

// translations returns the ports of a virtual IP that lead to other ports of the serving tasks. While a rollout changes
// a target port, the tasks that have the first one's get the connections.
func translations(serving []endpoints.Task, id string) []network.Translation {
	return withoutIdentities(frontendPorts(serving, id), len(serving))
}

// frontendPorts is like translations, but includes the ports that need none.
func frontendPorts(serving []endpoints.Task, id string) (out []network.Translation) {
	for _, t := range serving {
		for _, f := range t.Manifest.Frontends {
			for i := 0; i < len(f.Ports) && !f.Headless; i++ {
				p := f.Ports[i]
				socket := endpoints.SocketName(p.Target, p.Protocol)
				isOpen := func(t endpoints.Task) bool { return slices.Contains(t.OpenPorts(), socket) }
				if t.IsKnownToLack(socket) && slices.ContainsFunc(serving, isOpen) {
					continue
				}
				at := slices.IndexFunc(out, func(o network.Translation) bool {
					return o.Port == p.Port && string(o.Protocol) == p.Protocol
				})
				if at < 0 {
					at = len(out)
					out = append(out, network.Translation{Protocol: network.Protocol(p.Protocol), Port: p.Port, Target: p.Target})
				}
				if o := &out[at]; o.Target == p.Target && !slices.Contains(o.Backends, t.Addr(id)) {
					o.Backends = append(o.Backends, t.Addr(id))
				}
			}
		}
	}
	return out
}

// withoutIdentities drops the translations that lead to the same port of all backends.
func withoutIdentities(all []network.Translation, backends int) []network.Translation {
	return slices.DeleteFunc(slices.Clone(all), func(o network.Translation) bool {
		return o.Port == o.Target && len(o.Backends) == backends
	})
}
