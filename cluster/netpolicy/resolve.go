package netpolicy

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// end is a task or an outside address.
type end struct {
	endpoints.Party
	name     string
	task     endpoints.Task // zero for an address
	networks []string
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
	stack, name, _ := strings.Cut(s.Key, "/")
	tasks := endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Ended.IsZero() })
	if len(tasks) == 0 { // evaluate the task that it would start
		tasks = []endpoints.Task{{Task: &state.Task{ID: s.Key, Stack: stack, Service: name}, Manifest: s.Manifest}}
	}
	for _, t := range tasks {
		e := end{Party: t.Party(""), name: s.Key, task: t}
		isNamed := ref == s.Key || ref == name || ref == t.ID
		for _, at := range t.Manifest.Networks {
			hasAddress := ref != "" && (ref == t.Addrs[at.Network] || ref == s.VIPs[at.Network])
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
		node, _ := v.Nodes.Get(e.task.Node)
		addr, _ := netip.ParseAddr(node.Value.Addr)
		e.Party = endpoints.Party{Addr: addr}
		return true
	}
	for _, network := range e.networks {
		if n, _ := v.Networks.Get(network); !n.Value.Internal {
			e.Party = e.task.Party(network)
			return true
		}
	}
	return e.task.Task == nil
}
