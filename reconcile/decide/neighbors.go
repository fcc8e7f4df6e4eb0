package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
)

// This file ranks the nodes for a service that uses its host for the first time, where its files do not decide.

// neighbors returns the nodes that run something related to the service, best first.
func (s *serviceRun) neighbors(user *machine.Service, slot int) (all []machine.Neighbor) {
	if t := data.CurrentTask(s.v, state.SlotKey(s.key, slot)); t != nil && !s.isNodeAbsent(t.Node) && !s.isDraining(t.Node) {
		all = append(all, machine.Neighbor{Node: t.Node, Why: "it already runs there", Decides: true})
	}
	if !user.Stays() { // replicas are spread
		return all
	}
	deciding, others := s.nodesOfStack()
	proxies := s.nodesOfProxies(user)
	if user.Spec.NetworkMode == "host" { // a proxy reaches it only on its own node
		all = append(all, proxies...)
	}
	likely := slices.Concat(others, proxies)
	if node := s.mainNodeOfSource(); node != "" {
		likely = append(likely, machine.Neighbor{Node: node, Why: "most host paths of its source are there"})
	}
	likely = slices.DeleteFunc(likely, func(n machine.Neighbor) bool { return s.v.IsSecondaryFor(n.Node, user.Spec) })
	return slices.Concat(all, deciding, likely)
}

// nodesOfStack returns the nodes to which the other services of the stack are tied. Those of a service that was just
// placed, perhaps by chance, decide nothing.
func (s *serviceRun) nodesOfStack() (deciding, others []machine.Neighbor) {
	stable := lookup.Release(s.v, s.next.Stable)
	for _, name := range s.release.Names() {
		spec := s.ix.spec(s.release.Services[name])
		if name == s.service || spec == nil {
			continue
		}
		run := s.newServiceRun(name)
		sibling := run.hostUser(spec)
		why := "its stack runs " + name + " there"
		node := cmp.Or(run.homeNode(spec, 1), sibling.Pin(), s.settled[run.key])
		earlier := run.hostUser(s.v.ServiceSpec(stable.Services[name]))
		switch {
		case sibling.Stays() && earlier.Stays() && node != "":
			deciding = append(deciding, machine.Neighbor{Node: node, Why: why, Decides: true})
		case sibling.Stays() && sibling.OnlyNode(s.hostLooker()) != "":
			deciding = append(deciding, machine.Neighbor{Node: sibling.OnlyNode(s.hostLooker()), Why: why, Decides: true})
		case node != "":
			others = append(others, machine.Neighbor{Node: node, Why: why})
		}
	}
	return deciding, others
}

// nodesOfProxies returns the nodes of the proxies that would serve the service.
func (s *serviceRun) nodesOfProxies(user *machine.Service) (all []machine.Neighbor) {
	for _, proxy := range discovery.ProxiesOf(s.v, s.next.Source, user.Spec) {
		node := s.settled[proxy]
		if t := data.CurrentTask(s.v, state.SlotKey(proxy, 1)); t != nil {
			node = t.Node
		}
		if node != "" {
			all = append(all, machine.Neighbor{Node: node, Why: "its proxy " + proxy + " runs there"})
		}
	}
	return all
}

// mainNodeOfSource returns the node on which most services of the stack's source use their host, or "".
func (s *serviceRun) mainNodeOfSource() (best string) {
	if s.residents == nil {
		s.residents = map[string]map[string]int{}
	}
	counts := s.residents[s.next.Source]
	if counts == nil {
		counts = s.countResidents()
		s.residents[s.next.Source] = counts
	}
	for _, node := range state.Keys(counts) {
		if counts[node] > counts[best] {
			best = node
		}
	}
	return best
}

func (s *serviceRun) countResidents() map[string]int {
	counts := map[string]int{}
	count := func(key, node string) {
		if lookup.Stack(s.v, lookup.StackName(key)).Source == s.next.Source {
			counts[node]++
		}
	}
	for key, e := range state.Residences.All(s.v) {
		count(key, e.Value.Node)
	}
	for _, key := range state.Keys(s.settled) {
		count(key, s.settled[key])
	}
	return counts
}
