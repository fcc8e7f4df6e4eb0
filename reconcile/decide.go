package reconcile

import (
	"iter"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Decide plans the changes that move the cluster toward the accepted revisions, and when to decide
// again. The plan is empty once the cluster has converged.
func Decide(v *state.View, now Now) Plan { return NewIndex(v).Decide(now) }

// Decide is [Decide] for the index's view.
func (ix *Index) Decide(now Now) Plan { return ix.decide(ix.v.Stacks.All(), now) }

// DecideStacks is [Decide] for the named stacks. If they include all stacks that are [Due], the
// plan is the same.
func DecideStacks(v *state.View, names []string, now Now) Plan {
	return NewIndex(v).DecideStacks(names, now)
}

// DecideStacks is [DecideStacks] for the index's view.
func (ix *Index) DecideStacks(names []string, now Now) Plan {
	return ix.decide(func(yield func(string, state.Entry[state.Stack]) bool) {
		for _, name := range names {
			if e, ok := ix.v.Stacks.Get(name); ok && !yield(name, e) {
				return
			}
		}
	}, now)
}

func (ix *Index) decide(stacks iter.Seq2[string, state.Entry[state.Stack]], now Now) Plan {
	d := ix.decision(now)
	d.decideStacks(stacks)
	return d.finish()
}

// decideStacks decides stacks in name order. Services of a higher rank go first across all stacks, so that they get the
// free capacity.
func (d *decision) decideStacks(stacks iter.Seq2[string, state.Entry[state.Stack]]) {
	var runs []*stackRun
	for name, e := range stacks {
		s := &stackRun{decision: d, name: name, entry: e, next: e.Value}
		s.prepare()
		runs = append(runs, s)
	}
	for _, rank := range slices.Backward(ranksOf(runs)) {
		for _, s := range runs {
			s.decideServices(rank)
			if rank == s.lowest {
				s.decideStack()
			}
		}
	}
}

// ranksOf returns 0 and the ranks of all services, in ascending order.
func ranksOf(runs []*stackRun) []int {
	ranks := []int{0}
	for _, s := range runs {
		for _, name := range state.Keys(s.rank) {
			if at, isListed := slices.BinarySearch(ranks, s.rank[name]); !isListed {
				ranks = slices.Insert(ranks, at, s.rank[name])
			}
		}
	}
	return ranks
}

// prepare loads the applied release and orders its services. It loads nothing if they are left to the next plan.
func (s *stackRun) prepare() {
	if s.next.Removing || s.cancelVolumeRemovals() || s.resumeStarted() || s.passGate() || s.awaitsBaseline() {
		return
	}
	rel := s.ix.applied(s.next)
	if rel == nil { // it has none, or it arrives in a later entry
		return
	}
	if s.retryUndone() || s.advanceRefreshes() {
		return
	}
	s.release = *rel
	s.names = rel.Names()
	s.services = map[string]*state.Service{}
	if change.IsKept(&s.next) { // keepServices decides them
		return
	}
	s.checkTies()
	s.next.ClusterIPs = s.vips.ClusterIPs(s.v, &s.next, &rel.Stack)
	s.next.KeptClaims = volumes.KeptClaims(s.v, &s.next, &rel.Stack)
	s.awaitsSnapshot = rel.Stack.HasBackups && s.dry == nil && volumes.IsSnapshotAwaited(s.v, &s.next)
	s.vacated = s.findVacatedNetworks()
	s.order, s.rank = s.orderServices(rel, s.names)
	s.findTurns()
	if s.dry != nil {
		lateness := func(name string) int { return slices.Index(s.dry.late, state.ServiceKey(s.name, name)) }
		slices.SortStableFunc(s.order, func(a, b string) int { return lateness(a) - lateness(b) })
	}
	if len(s.rank) > 0 {
		s.lowest = manifest.MaxPriority
		for _, name := range s.order {
			s.lowest = min(s.lowest, s.rank[name])
		}
	}
}

// decideServices decides the services of one rank, dependencies first. service.go has the steps for each.
func (s *stackRun) decideServices(rank int) {
	for _, name := range s.order {
		if s.rank[name] == rank {
			run := s.newServiceRun(name)
			run.decideService()
			s.portAnswer.Add(run.found)
		}
	}
}

// decideStack decides the stack itself, after all its services.
func (s *stackRun) decideStack() {
	s.trackWorkingSites()
	switch {
	case s.entry.Value.Removing:
		s.removeStack()
	case s.services == nil:
	case change.IsKept(&s.next):
		s.keepServices()
	default:
		s.conclude()
	}
	if s.next.Outcome.Kind != s.entry.Value.Outcome.Kind {
		s.trackWorkingSites()
	}
	s.storeLook()
	if !s.deleted && !reflect.DeepEqual(state.ForFormat(&s.next, s.v.Format), &s.entry.Value) {
		s.plan.Items = append(s.plan.Items, append(s.relocations, state.PutRef(s.name, s.entry.Version, &s.next)))
	}
}

// conclude draws the consequences of the services' rollouts. After a rollback, the next plan continues.
func (s *stackRun) conclude() {
	s.requestUndos()
	s.trackUndone()
	if s.rollBackStack(nil) {
		return
	}
	routes := s.checkAnswers(s.prune())
	if s.rollBackStack(&routes) || s.requestUndoForSite(&routes) {
		return
	}
	s.updateOutcome(&routes)
	s.trackUndone()
	s.dropTies()
}
