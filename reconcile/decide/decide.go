package decide

import (
	"iter"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Decide plans the changes that move the cluster toward the accepted revisions, and when to decide
// again. The plan is empty once the cluster has converged.
func Decide(v *state.View, now plan.Now) plan.Plan { return NewIndex(v).Decide(now) }

// Decide is [Decide] for the index's view.
func (ix *Index) Decide(now plan.Now) plan.Plan { return ix.decide(ix.v.Stacks.All(), now) }

// DecideStacks is [Index.Decide] for the named stacks. If they include all that [Index.Due] returns, the plan is the
// same.
func (ix *Index) DecideStacks(names []string, now plan.Now) plan.Plan {
	return ix.decide(func(yield func(string, state.Entry[state.Stack]) bool) {
		for _, name := range names {
			if e, ok := ix.v.Stacks.Get(name); ok && !yield(name, e) {
				return
			}
		}
	}, now)
}

func (ix *Index) decide(stacks iter.Seq2[string, state.Entry[state.Stack]], now plan.Now) plan.Plan {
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
		runSteps(d, prepareSteps, s)
		runs = append(runs, s)
	}
	for _, rank := range slices.Backward(ranksOf(runs)) {
		for _, s := range runs {
			s.decideServices(rank)
			if rank == s.lowest {
				runSteps(d, stackSteps, s)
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

func (s *stackRun) isRemoving() bool { return s.next.Removing }

// lacksRelease reports whether the stack has no applied release, or that release arrives in a later entry.
func (s *stackRun) lacksRelease() bool { return s.ix.applied(s.next) == nil }

// loadRelease loads the applied release, whose services this plan then decides.
func (s *stackRun) loadRelease() {
	s.release = *s.ix.applied(s.next)
	s.names = s.release.Names()
	s.services = map[string]*state.Service{}
}

// isOnlyKept reports whether only its ties keep the stack from being removed. keepServices then decides its services.
func (s *stackRun) isOnlyKept() bool { return change.IsKept(&s.next) }

func (s *stackRun) trackClusterIPsAndClaims() {
	declarations := &s.ix.applied(s.next).Stack
	s.next.ClusterIPs = s.vips.ClusterIPs(s.v, &s.next, declarations)
	s.next.KeptClaims = volumes.KeptClaims(s.v, &s.next, declarations)
}

func (s *stackRun) checkSnapshot() {
	s.awaitsSnapshot = s.release.Stack.HasBackups && volumes.IsSnapshotAwaited(s.v, &s.next)
}

func (s *stackRun) checkNetworks() { s.vacated = s.findVacatedNetworks() }

// rankServices orders the services, and finds the rank after which the stack itself is decided.
func (s *stackRun) rankServices() {
	s.order, s.rank = s.orderServices(&s.release, s.names)
	if len(s.rank) > 0 {
		s.lowest = manifest.MaxPriority
		for _, name := range s.order {
			s.lowest = min(s.lowest, s.rank[name])
		}
	}
}

// decideServices decides the services of one rank, dependencies first.
func (s *stackRun) decideServices(rank int) {
	for _, name := range s.order {
		if s.rank[name] == rank {
			run := s.newServiceRun(name)
			run.decideService()
			s.portAnswer.Add(run.found)
		}
	}
}

func (s *stackRun) removeKeepOrConclude() {
	switch {
	case s.entry.Value.Removing:
		s.removeStack()
	case s.services == nil:
	case s.isOnlyKept():
		s.keepServices()
	default:
		runSteps(s.decision, concludeSteps, s)
	}
}

func (s *stackRun) trackSitesOfNewOutcome() {
	if s.next.Outcome.Kind != s.entry.Value.Outcome.Kind {
		s.trackWorkingSites()
	}
}

func (s *stackRun) storeStack() {
	if !s.deleted && !reflect.DeepEqual(state.ForFormat(&s.next, s.v.Format), &s.entry.Value) {
		s.plan.Items = append(s.plan.Items, append(s.relocations, state.PutRef(s.name, s.entry.Version, &s.next)))
	}
}

func (s *stackRun) rollBackForServices() bool { return s.rollBackStack(nil) }

func (s *stackRun) pruneAndCheckAnswers() { s.stackAnswers = s.checkAnswers(s.prune()) }

// rollBackForAnswers starts a rollback, or requests the checkpoint that it needs. It reports whether it did.
func (s *stackRun) rollBackForAnswers() bool {
	return s.rollBackStack(&s.stackAnswers) || s.requestUndoForSite(&s.stackAnswers)
}

func (s *stackRun) recordOutcome() { s.updateOutcome(&s.stackAnswers) }
