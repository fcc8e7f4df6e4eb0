package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/migration"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// explainKeptRename adds why a failed, renamed service was not replaced by its predecessor.
func (s *stackRun) explainKeptRename(why state.Reason, svc *state.Service) state.Reason {
	if svc.Stable != "" || s.next.Stable == nil || len(svc.Failed) == 0 {
		return why
	}
	target, stable := s.index().spec(svc.Target), s.index().release(s.next.Stable.Release)
	if target == nil || stable == nil || !migration.HasMigratedPredecessor(s.changeSince(stable), target) {
		return why
	}
	return migration.NotRolledBack(why, "rollback "+s.name)
}
