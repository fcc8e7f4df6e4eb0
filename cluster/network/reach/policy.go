package reach

import (
	"context"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Firewall is an optional extension of [Network] that enforces network policy.
type Firewall interface {
	SetPolicy(ctx context.Context, p network.Policy) error
}

var _ Firewall = (*network.Manager)(nil)

// applyPolicy runs before the tasks of the same pass are created or made reachable.
func (m *Manager) applyPolicy(
	ctx context.Context, view *state.View, all []endpoints.Service, peers []network.Peer, visible visibility,
) {
	firewall, ok := m.cfg.Network.(Firewall)
	if !ok {
		return
	}
	var p network.Policy
	all = withOneOffs(view, all)
	if slices.ContainsFunc(all, hasNetworkPolicy) {
		p = compilePolicy(m.cfg.Node, routableAttachments(view, m.cfg.Node, all, peers))
	} else if m.policy == nil && m.pass.IsBehind {
		return // a replica that is still catching up must not lift the rules of the previous run
	}
	if slices.ContainsFunc(all, hasListedTask) {
		holders := addressHolders(routableAttachments(view, m.cfg.Node, all, peers))
		p.Separation = m.separation(visible, holders, func(a attachment) netip.Addr { return a.Address })
	}
	if m.policyErr != "" || !reflect.DeepEqual(&p, m.policy) {
		m.policy = &p
		err := firewall.SetPolicy(ctx, p)
		if err != nil && m.policyErr == "" {
			m.reportUnenforced(view, p, err)
		}
		m.warnOnChange(&m.policyErr, "network policy", err)
	}
}

// withOneOffs adds the one-off tasks, to which the rules of their services apply.
func withOneOffs(view *state.View, all []endpoints.Service) []endpoints.Service {
	all = slices.Clip(all)
	for id, e := range view.Tasks.All() {
		if e.Value.Why.ID == catalog.TaskOneOff {
			task := endpoints.Task{Task: &view.Tasks.Ref(id).Value, Manifest: view.ServiceSpec(e.Value.Spec)}
			task.Machine = endpoints.MachineOf(view, task.Task)
			all = append(all, endpoints.Service{Tasks: []endpoints.Task{task}})
		}
	}
	return all
}

// reportUnenforced records one event for each stack with a guarded task on this node.
func (m *Manager) reportUnenforced(view *state.View, p network.Policy, cause error) {
	why := state.Reason{ID: catalog.NetworkPolicyFailed, Message: "is not protected by network policy: " + cause.Error()}
	reported := map[string]bool{}
	for _, e := range p.Guarded {
		if t, _ := view.Tasks.Get(e.Task); !reported[t.Value.Stack] {
			reported[t.Value.Stack] = true
			m.events = append(m.events, state.Event{
				Kind: converge.EventTrouble, Stack: t.Value.Stack, Service: t.Value.Service, Task: e.Task, Reason: why,
			})
		}
	}
}

func hasNetworkPolicy(s endpoints.Service) bool {
	return slices.ContainsFunc(s.Tasks, func(t endpoints.Task) bool { return t.Manifest.Allow != nil })
}

// attachment is one interface of a task.
type attachment struct {
	network.Interface
	task endpoints.Task
}

// routableAttachments lists the interfaces that this node can exchange packets with. The address
// of any other task may mean something else here.
func routableAttachments(view *state.View, self string, all []endpoints.Service, peers []network.Peer) []attachment {
	byNode := map[string]network.Peer{}
	for _, p := range peers {
		byNode[p.Node] = p
	}
	var out []attachment
	for _, s := range all {
		for _, t := range endpoints.Filter(s.Tasks, func(t endpoints.Task) bool { return t.Ended.IsZero() }) {
			for i, at := range t.Manifest.Networks {
				addr, peer := t.Addr(at.Network), byNode[t.Node]
				hasHostRoute := slices.Contains(peer.Hosts[at.Network], addr) || slices.Contains(peer.MeshHosts, addr)
				hasRoute := t.Node == self || peer.Block.Contains(addr) || hasHostRoute
				if _, isMacvlan := LANOf(view, at.Network, t.Node); addr.Is4() && hasRoute && !isMacvlan {
					name := t.Manifest.InterfaceName(i)
					in := network.Interface{Name: name, Network: at.Network, Address: addr, MAC: at.MAC}
					out = append(out, attachment{in, t})
				}
			}
		}
	}
	return out
}

// addressHolders returns one attachment for each address, sorted. During a replacement two tasks
// may have the same address; the old one holds it until the new one may start.
func addressHolders(all []attachment) []attachment {
	rank := map[state.Desired]int{state.DesiredReady: 1, state.DesiredStop: 2, state.DesiredRun: 3}
	holders := map[netip.Addr]attachment{}
	for _, a := range all {
		if old, held := holders[a.Address]; !held || rank[a.task.Desired] > rank[old.task.Desired] {
			holders[a.Address] = a
		}
	}
	return slices.SortedFunc(maps.Values(holders), func(a, b attachment) int { return a.Address.Compare(b.Address) })
}

// compilePolicy translates the rules of all tasks into addresses. It guards every network on which
// an address has rules or is named by one.
func compilePolicy(self string, all []attachment) network.Policy {
	p := network.Policy{Groups: map[string][]netip.Addr{}}
	holders, guarded := addressHolders(all), map[string]bool{}
	for _, a := range holders {
		allow := a.task.Manifest.Allow
		if allow == nil {
			continue
		}
		guarded[a.Network] = true
		if allow.Ingress != nil {
			p.Ingress = append(p.Ingress, a.filter(allow.Ingress, p.Groups))
		}
		if allow.Egress != nil && a.task.Node == self {
			p.Egress = append(p.Egress, a.filter(allow.Egress, p.Groups))
		}
	}
	for _, a := range holders {
		for _, group := range endpoints.Selectors(a.task.Key()) {
			if members, isNamed := p.Groups[group]; isNamed {
				p.Groups[group], guarded[a.Network] = append(members, a.Address), true
			}
		}
	}
	for _, a := range all {
		if a.task.Node == self && guarded[a.Network] {
			e := network.Endpoint{Task: a.task.ID, Interfaces: []network.Interface{a.Interface}}
			p.Guarded = append(p.Guarded, e)
		}
	}
	return p
}

// filter converts a list of rules, and adds the services that it names to groups.
func (a attachment) filter(list *manifest.AllowList, groups map[string][]netip.Addr) network.Filter {
	out := network.Filter{Addrs: []netip.Addr{a.Address}}
	for _, r := range list.Rules {
		cidr, _ := netip.ParsePrefix(r.CIDR)
		if r.CIDR != "" && !cidr.Addr().Is4() {
			continue // it matches nothing
		}
		rule := network.FilterRule{Group: r.Selector(a.task.Stack), CIDR: cidr}
		if rule.Group != "" {
			groups[rule.Group] = nil
		}
		if len(r.Ports) == 0 {
			out.Rules = append(out.Rules, rule)
		}
		for _, ports := range r.Ports {
			rule.Protocol, rule.First, rule.Last = network.Protocol(ports.Protocol), ports.First, ports.Last
			out.Rules = append(out.Rules, rule)
		}
	}
	return out
}
