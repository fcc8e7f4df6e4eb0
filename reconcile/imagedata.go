package reconcile

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/migration"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps an old task running if the new image expects its data at another path. That is known only after the
// pull, so it cannot hold the revision. Data on a VOLUME is exclusive, so the new task is prepared but not started.

// holdForImageData returns the moves without those that replace a task whose data the new image would not find.
func (s *serviceRun) holdForImageData(svc *state.Service, moves []rollout.Move) []rollout.Move {
	isHandover := func(m rollout.Move) bool {
		return m.Verb == rollout.Run || m.Verb == rollout.Stop && m.Why.ID == rollout.ReasonUpdate
	}
	if s.dry != nil || !slices.ContainsFunc(moves, isHandover) {
		return moves
	}
	_, problem := migration.FindMovedImageData(s.v, &s.next, s.key, svc)
	if problem == "" {
		return moves
	}
	s.blockUpdate(plan.Reasonf(ReasonImageMovedData, "the new image of %s %s", s.key, problem).
		Advise("to start without that data, run `gitopsctl approve %s`", s.name))
	return slices.DeleteFunc(moves, isHandover)
}
