package netpolicy

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// end is a task or an outside address.
type end struct {
	endpoints.Party
	name     string
	task     endpoints.Task // zero for an address
	networks []string
	ports    []manifest.Port // published, with their assigned numbers
	balanced bool
	entry    *nodePort // set if the query names a node's address instead of the service
}

// nodePort is a published port on one node.
type nodePort struct {
	node string
	port manifest.Port
}

// isOnMesh reports whether a published port answers on every node.
func (e *end) isOnMesh(p manifest.Port) bool {
	addr, err := netip.ParseAddr(p.HostIP)
	isListed := e.task.Manifest.Machine() != ""
	return e.balanced && !isListed && p.Mode != manifest.PortModeHost && (err != nil || addr.IsUnspecified())
}

// behindNodePort replaces the address of a node by the tasks that its published port leads to, if there are any.
func behindNodePort(v *state.View, services []endpoints.Service, servers []end, port manifest.PortRange) []end {
	var node string
	for id, e := range v.Nodes.All() {
		if servers[0].task.Task == nil && e.Value.Addr == servers[0].Addr.String() {
			node = id
		}
	}
	if node == "" {
		return servers
	}
	var local, remote []end
	for _, s := range services {
		for _, e := range match(s, s.Key) {
			i := slices.IndexFunc(e.ports, func(p manifest.Port) bool {
				addr, err := netip.ParseAddr(p.HostIP)
				isBound := err != nil || addr.IsUnspecified() || addr == servers[0].Addr
				return isBound && port.Contains(p.Proto(), p.Published)
			})
			if i < 0 {
				continue
			}
			e.entry = (&nodePort{node, e.ports[i]})
			if e.task.Node == node {
				local = append(local, e)
			} else {
				remote = append(remote, e)
			}
		}
	}
	switch {
	case len(local) > 0:
		return local
	case len(remote) > 0:
		return remote
	}
	return servers
}

func visibleServices(v *state.View, sees func(stack string) bool) []endpoints.Service {
	return slices.DeleteFunc(endpoints.Services(v, endpoints.Observer{}), func(s endpoints.Service) bool {
		stack, _, _ := strings.Cut(s.Key, "/")
		return !sees(stack)
	})
}

// resolve returns the ends that a name or address stands for. There is at least one.
func resolve(services []endpoints.Service, ref string) ([]end, error) {
	var out []end
	var known, matching []string
	for _, s := range services {
		known = append(known, s.Key)
		if ends := match(s, ref); len(ends) > 0 {
			out, matching = ends, append(matching, s.Key)
		}
	}
	addr, _ := netip.ParseAddr(ref)
	switch {
	case len(matching) > 1:
		return nil, api.Invalidf("%.100q is ambiguous; use STACK/SERVICE, such as %s", ref, matching[0])
	case len(matching) == 1:
		return out, nil
	case addr.Is4():
		return []end{{Party: endpoints.Party{Addr: addr}, name: ref}}, nil
	}
	return nil, api.NotFoundf("service", ref, known)
}

func match(s endpoints.Service, ref string) (out []end) {
	stack, _, _ := strings.Cut(s.Key, "/")
	for _, joined := range s.Manifest.Containers {
		if ref == joined.Name || ref == stack+"/"+joined.Name {
			ref = s.Key
		}
	}
	stack, name, _ := strings.Cut(s.Key, "/")
	tasks := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Ended.IsZero() })
	if len(tasks) == 0 { // evaluate the task that it would start
		tasks = []endpoints.Task{{Task: &state.Task{ID: s.Key, Stack: stack, Service: name}, Manifest: s.Manifest}}
		tasks[0].Machine = s.Manifest.Machine()
	}
	for _, t := range tasks {
		e := end{Party: t.Party(""), name: s.Key, task: t, balanced: s.Service != nil && s.Balanced}
		for _, p := range t.Manifest.Ports {
			if p.Published == 0 && s.Service != nil {
				p.Published = s.Ports[converge.PortName(p)]
			}
			e.ports = append(e.ports, p)
		}
		isNamed := ref == s.Key || ref == name || ref == t.ID
		for _, at := range t.Manifest.Networks {
			hasAddress := ref != "" && (ref == t.Addrs[at.Network] || slices.Contains(s.VirtualIPs(at.Network), ref))
			if isNamed || hasAddress {
				e.networks = append(e.networks, at.Network)
			}
		}
		if isNamed || len(e.networks) > 0 {
			out = append(out, e)
		}
	}
	return out
}

func (e *end) networkMode() string {
	if e.task.Task == nil {
		return ""
	}
	return e.task.Manifest.NetworkMode
}

// useOuterAddress selects the address for traffic beyond the end's networks, and reports whether
// it has one.
func (e *end) useOuterAddress(v *state.View) bool {
	if e.networkMode() == "host" { // it has the node's address, which no service rule matches
		e.Party = nodeParty(v, e.task.Node)
		return true
	}
	for _, network := range e.networks {
		if n, _ := v.Networks.Get(network); !n.Value.On(e.task.Node).Internal {
			e.Party = e.task.Party(network)
			return true
		}
	}
	return e.task.Task == nil
}
