package change

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/allowlist"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the callers that a network policy cuts off. A call that was never allowed does not count, because
// services often share settings of which each uses only some.

// mayDeny reports whether the updates can change what a policy allows.
func (r *Revision) mayDeny(updates map[string]Update) bool {
	isAdded := false
	for _, key := range state.Keys(updates) {
		u := updates[key]
		if u.Next != nil && u.Next.Allow != nil && (u.Old == nil || !reflect.DeepEqual(u.Old.Allow, u.Next.Allow)) {
			return true
		}
		isAdded = isAdded || u.Old == nil
	}
	return isAdded && slices.ContainsFunc(r.DeployedServices(), func(user data.User) bool { return user.Spec.Allow != nil })
}

// findDenials describes the mentions of names that their callers could reach before the updates, and cannot afterward.
// The keys are those of the updated services, which may be either end.
func (f *lossFinder) findDenials(updates map[string]Update) map[string][]string {
	denials := map[string][]string{}
	before := data.GroupBy(f.DeployedServices(), calledNames)
	after := data.GroupBy(f.all, calledNames)
	for _, callee := range f.all {
		for _, name := range calledNames(callee.Spec) {
			if after[name][0] != callee { // several may share a name
				continue
			}
			for _, caller := range f.possibleCallers(name) {
				runsOnce := caller.Spec.Job() && caller.Spec.Schedule == nil
				if runsOnce || f.isOfOtherSource(caller) || !f.isHeldFor(caller.Spec, name) || f.canReach(caller, after[name], name) {
					continue
				}
				couldReach := func(old data.User) bool { return f.canReach(old, before[name], name) }
				where := Call(caller.Spec, name, callee.Stack, f.files)
				if where == "" || !slices.ContainsFunc(f.Predecessors(caller), couldReach) {
					continue
				}
				cause := callee.Key()
				if _, isUpdated := updates[cause]; !isUpdated {
					cause = caller.Key()
				}
				if len(denials[cause]) < maxDenials {
					const format = "a network policy cuts %s off from %s, which it mentions in its %s"
					denials[cause] = append(denials[cause], fmt.Sprintf(format, caller.Key(), name.Value, where))
				}
			}
		}
	}
	return denials
}

// calledNames returns the names by which clients call a service. Those of a pod use its Services.
func calledNames(spec *manifest.Service) []Holding {
	return slices.DeleteFunc(Holdings(spec), func(h Holding) bool { return h.Network == "" || h.Kind == KindName && spec.IsPod() })
}

// canReach reports whether the policies let a caller connect to some port behind a name.
func (f *lossFinder) canReach(caller data.User, callees []data.User, name Holding) bool {
	return slices.ContainsFunc(callees, func(callee data.User) bool {
		if !f.Sight().CanSeeOn(caller.Spec, callee.Spec, name.Network) {
			return false
		}
		egress := cmp.Or(caller.Spec.Allow, &manifest.Allow{}).Egress
		ingress := cmp.Or(callee.Spec.Allow, &manifest.Allow{}).Ingress
		if egress == nil && ingress == nil || caller.Key() == callee.Key() {
			return true
		}
		// An end without a task is taken to be near the other one.
		from := f.addressOf(caller, name.Network)
		to := f.addressOf(callee, name.Network)
		client := allowlist.Peer{Service: caller.Key(), Addr: cmp.Or(from, to)}
		server := allowlist.Peer{Service: callee.Key(), Addr: cmp.Or(to, from)}
		return slices.ContainsFunc(portsBehind(name, callee.Spec, egress, ingress), func(p manifest.PortRange) bool {
			return admits(egress, caller.Stack, server, p) && admits(ingress, callee.Stack, client, p)
		})
	})
}

// admits reports whether a list allows the first port of a range. Without an address, a rule for a network may match.
func admits(list *manifest.AllowList, stack string, peer allowlist.Peer, p manifest.PortRange) bool {
	if list == nil {
		return true
	}
	isForNetwork := func(r manifest.AllowRule) bool { return r.CIDR != "" }
	isUnknown := !peer.Addr.IsValid() && slices.ContainsFunc(list.Rules, isForNetwork)
	return isUnknown || allowlist.FindRule(list, stack, peer, p.Protocol, p.First) >= 0
}

// addressOf returns the address that a task of the service has on a network, if there is one.
func (f *lossFinder) addressOf(user data.User, network string) netip.Addr {
	for _, t := range f.View.TasksOf(user.Key()) {
		if addr, err := netip.ParseAddr(t.Value.Addrs[network]); err == nil {
			return addr
		}
	}
	return netip.Addr{}
}

// portsBehind returns the ports to which a Service leads. Any other name stands for all ports, of which it returns
// enough to find one that the lists have in common.
func portsBehind(name Holding, callee *manifest.Service, lists ...*manifest.AllowList) (ports []manifest.PortRange) {
	for _, front := range callee.Frontends {
		if name.Kind != KindFrontend || front.Name != name.Value {
			continue
		}
		for _, p := range front.Ports {
			ports = append(ports, manifest.PortRange{First: p.Target, Last: p.Target, Protocol: p.Protocol})
		}
	}
	if len(ports) > 0 {
		return ports
	}
	ports = []manifest.PortRange{{First: 1, Last: 1, Protocol: "tcp"}}
	for _, list := range lists {
		for _, rule := range cmp.Or(list, &manifest.AllowList{}).Rules {
			ports = append(ports, rule.Ports...)
		}
	}
	return ports
}
