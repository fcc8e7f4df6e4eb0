package decide

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets an update spread the replicas that a drain or an outage has brought together.

// spreadMove is a replica that this plan replaces on another node.
type spreadMove struct {
	service string
	from    schedule.Held
	to      string
}

// spreadReplacement places the successor of a task on a node with fewer replicas. The result has no node if the
// replica stays, as it does in a restart or a rollback.
func (s *serviceRun) spreadReplacement(ask schedule.Ask, old *state.Task) schedule.Placement {
	isRefreshed := !maps.Equal(lookup.Report(s.v, old.ID).Images, s.pinnedDigests(old.Spec, ask.Spec))
	isUpdated := s.ix.spec(old.Spec) != ask.Spec || isRefreshed
	if !isUpdated || lookup.Service(s.v, s.key).Step == state.StepRollback {
		return schedule.Placement{}
	}
	if ask.Node = s.emptierNode(ask.Spec, ask.Platforms, old); ask.Node == "" {
		return schedule.Placement{}
	}
	place := s.board().Place(ask)
	if place.Node != "" {
		s.spreads = append(s.spreads, spreadMove{s.key, heldBy(old, s.v.ServiceSpec(old.Spec)), place.Node})
	}
	return place
}

// emptierNode returns a node that could take the replica of a task, and has at least two fewer than its own, or "".
func (s *serviceRun) emptierNode(spec *manifest.Service, platforms []string, t *state.Task) string {
	if s.v.Nodes.Len() < 2 {
		return ""
	}
	replicas := countReplicas(s.v, s.key)
	if !isUneven(s.v, replicas) || replicas[t.Node] < 2 || s.isTiedToNode(spec, t.Slot) {
		return ""
	}
	even := s.ix.projection()
	if even.newest[slotKey(*t)].gen != t.Gen { // an earlier update has already placed a successor
		return ""
	}
	even.Try()
	defer even.Undo()
	for _, m := range s.spreads {
		if m.service == s.key {
			even.Release(m.from.Node, s.key, m.from.Spec)
			even.Take(m.to, s.key, spec)
			replicas[m.from.Node]--
			replicas[m.to]++
		}
	}
	ask := schedule.Ask{Service: s.key, Spec: spec, Platforms: platforms, Claimed: s.claimedNodes(spec)}
	if to := even.Better(ask, heldBy(t, s.v.ServiceSpec(t.Spec))); replicas[to] < replicas[t.Node]-1 {
		return to
	}
	return ""
}

// countReplicas returns the number of a service's slots on each node, once the replacements in progress have ended.
func countReplicas(v *state.View, key string) map[string]int {
	newest := map[int]slotPosition{}
	byNode := map[string]int{}
	for _, e := range v.TasksOf(key) {
		t := &e.Value
		older, isReplaced := newest[t.Slot]
		if t.Desired == state.DesiredStop || t.Gen < older.gen {
			continue
		}
		if isReplaced {
			byNode[older.node]--
		}
		byNode[t.Node]++
		newest[t.Slot] = slotPosition{node: t.Node, gen: t.Gen}
	}
	return byNode
}

// isUneven reports whether two nodes differ by more than one replica.
func isUneven(v *state.View, replicas map[string]int) bool {
	var counts []int
	for id := range v.Nodes.All() {
		counts = append(counts, replicas[id])
	}
	return len(counts) > 1 && slices.Max(counts)-slices.Min(counts) > 1
}

// isTiedToNode reports whether a replica would leave data, files, clients or its companions behind if it moved.
func (s *serviceRun) isTiedToNode(spec *manifest.Service, slot int) bool {
	follows := func(other *manifest.Service) bool {
		return other.JoinedService() == spec.Name || slices.Contains(other.Placement.Affinity, spec.Name)
	}
	hasCompanions := spec.JoinedService() != "" || len(spec.Placement.Affinity) > 0 ||
		slices.ContainsFunc(lookup.Specs(s.v, &s.release), follows)
	isPlacedByUser := spec.IsGlobal() || spec.Exclusive || hasCompanions
	return spec.Job() || isPlacedByUser || s.hasNodeLocalPort(spec) || s.hostUser(spec).IsAny() || s.homeNode(spec, slot) != ""
}

func (s *serviceRun) hasNodeLocalPort(spec *manifest.Service) bool {
	if len(spec.Ports) == 0 {
		return false
	}
	for _, shared := range endpoints.SharedPorts(s.v) {
		if slices.Contains(shared.Services, s.key) {
			return true
		}
	}
	isOfHost := func(p manifest.Port) bool { return p.Mode == manifest.PortModeHost }
	return !lookup.Service(s.v, s.key).Balanced || slices.ContainsFunc(spec.Ports, isOfHost)
}

// CrowdedServices returns a note for each service of a stack whose replicas share a node needlessly.
func CrowdedServices(v *state.View, stack string) (notes []state.Reason) {
	var run *stackRun
	for key, e := range v.Services.Below(stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		replicas := countReplicas(v, key)
		if e.Value.Step != state.StepDone || spec.Placement.Rebalance || !isUneven(v, replicas) {
			continue
		}
		if run == nil {
			d := NewIndex(v).decision(plan.Now{Log: v.At})
			run = &stackRun{decision: d, name: stack, next: *lookup.Stack(v, stack), release: *lookup.Applied(v, stack)}
		}
		service := run.newServiceRun(spec.Name)
		checked := map[string]bool{}
		for _, t := range v.TasksOf(key) {
			from := t.Value.Node
			if checked[from] {
				continue
			}
			checked[from] = true
			if to := service.emptierNode(spec, run.ix.platforms(e.Value.Target), &t.Value); to != "" {
				why := plan.Reasonf(catalog.PlacementCrowded, "%s has %d replicas on %s and %d on %s until its next update",
					key, replicas[from], v.NodeName(from), replicas[to], v.NodeName(to)).
					Advise("set `x-gitops: {rebalance: true}` to spread them sooner")
				notes = append(notes, plan.OfService(spec.Name, why))
				break
			}
		}
	}
	return notes
}
