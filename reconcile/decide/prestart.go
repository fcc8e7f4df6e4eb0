package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which tasks run the steps of pre_start: the first of each version, and the first on new or restored
// data. A rollback, a restart and a move repeat none.

// trackPreStart records the spec of the newest task that is past its steps. Once there is one, a version without steps
// counts too, so that the steps run again when Git brings them back.
func trackPreStart(svc *state.Service, slots []rollout.Slot) {
	newest := 0
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			hasNoSteps := svc.PreStarted != "" && t.Report.Running()
			isPast := t.Report.PreStarted || hasNoSteps
			if isPast && t.Desired == state.DesiredRun && t.Restart >= svc.Fresh && t.Gen > newest {
				svc.PreStarted, newest = t.Spec, t.Gen
			}
		}
	}
}

// skipsPreStart reports whether a new task of the target leaves out its steps. Each run of a job has them.
func (s *serviceRun) skipsPreStart(svc *state.Service, target *manifest.Service, hasNewData bool) bool {
	if svc.PreStarted == "" || !target.HasPreStart() || target.Job() {
		return false
	}
	isReturn := svc.Bad != "" || s.next.IsRollback() || deployment.IsUnfinishedRollback(s.next.Outcome)
	if isReturn && svc.Step != state.StepDone {
		return true
	}
	done := s.v.FindSpec(svc.PreStarted)
	return !hasNewData && done != nil && manifest.EffectOf(done, target) != manifest.Replace
}
