package machine

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the services that run on an empty host path. That path is not needed in a failover, and deserves a
// warning if another node has its files.

// Survey remembers the tasks whose host paths all have files. The zero Survey is ready for use.
type Survey struct {
	filled map[string]bool // by task ID
	empty  map[string]bool
}

// Next returns the changes that bring [state.EmptyMounts] up to date, and forget the host paths that have moved. It asks
// for new tasks and, with rechecks, for those that had an empty path. ask fills in the findings of a look.
func (s *Survey) Next(v *state.View, rechecks bool, ask func(state.HostLook) state.HostLook) (items []state.Item) {
	cache := nodes.NewCache(v)
	previous := *s
	*s = Survey{filled: map[string]bool{}, empty: map[string]bool{}}
	for key := range state.Residences.All(v) {
		t := data.CurrentTask(v, state.SlotKey(key, 1))
		if t == nil || t.Desired != state.DesiredRun || nodes.IsAbsent(v, t.Node) {
			continue
		}
		if isStarting := t.Done.IsZero() && t.Ended.IsZero(); isStarting {
			continue
		}
		s.filled[t.ID] = previous.filled[t.ID]
		s.empty[t.ID] = previous.empty[t.ID]
		service := Deployed(v, cache, key)
		if service == nil || s.filled[t.ID] || s.empty[t.ID] && !rechecks {
			continue
		}
		found, isKnown := service.findEmpty(t.Node, ask)
		s.filled[t.ID] = isKnown && len(found.Elsewhere) == 0
		s.empty[t.ID] = !s.filled[t.ID]
		stored, exists := state.EmptyMounts.Get(v, key)
		switch {
		case s.filled[t.ID] && exists:
			items = append(items, state.Item{state.EmptyMounts.Delete(key, stored.Version)})
		case isKnown && !s.filled[t.ID] && !state.EmptyMounts.Has(v, key, found):
			items = append(items, state.Item{state.EmptyMounts.Set(key, found)})
		}
	}
	return append(items, forgetMoved(v)...)
}

// findEmpty returns the paths of the service that are empty on a node, and whether that node has answered.
func (s *Service) findEmpty(node string, ask func(state.HostLook) state.HostLook) (state.EmptyPaths, bool) {
	empty := state.EmptyPaths{Node: node, Elsewhere: map[string][]string{}}
	eligible := s.Eligible()
	own := state.HostLook{}
	for _, p := range s.Paths {
		if p.Key == "" || len(eligible) > 1 { // a failover never takes recorded data for empty
			own.Set(node, p.Name, state.NotAsked)
		}
	}
	own = ask(own)
	others := state.HostLook{}
	for _, p := range s.Paths {
		found := own[node][p.Name]
		if found == state.NoAnswer {
			return empty, false
		}
		if found != state.FoundNothing {
			continue
		}
		empty.Elsewhere[p.Name] = nil
		for _, other := range eligible {
			isOfOtherService := s.recordOn(other, p) != nil
			if other != node && !isOfOtherService && !nodes.IsAbsent(s.View, other) {
				others.Set(other, p.Name, state.NotAsked)
			}
		}
	}
	others = ask(others)
	for _, other := range state.Keys(others) {
		for _, name := range state.Keys(others[other]) {
			if others[other][name] == state.FoundFiles {
				empty.Elsewhere[name] = append(empty.Elsewhere[name], other)
			}
		}
	}
	return empty, true
}

// Misplaced returns a reason for each service that runs on an empty host path while another node has files there.
func Misplaced(v *state.View) map[string]state.Reason {
	reasons := map[string]state.Reason{}
	cache := nodes.NewCache(v)
	for key, e := range state.EmptyMounts.All(v) {
		s := Deployed(v, cache, key)
		if s == nil || s.Residence(1).Node != e.Value.Node {
			continue
		}
		for _, name := range state.Keys(e.Value.Elsewhere) {
			holders := intersect(e.Value.Elsewhere[name], s.Eligible())
			if len(holders) == 0 || !slices.Contains(s.PathNames(), name) {
				continue
			}
			example := s.firstByName(holders)
			reasons[key] = plan.Reasonf(catalog.PlacementEmptyDirectory, "%s runs on %s, where %s is empty, while %s has files there",
				key, v.NodeName(e.Value.Node), name, listNodes(v, holders)).
				Advise("add %s to the service to run it on %s, or name %s if it is meant to be empty",
					s.ConstraintFor(example), v.NodeName(example), v.NodeName(e.Value.Node))
		}
	}
	return reasons
}
