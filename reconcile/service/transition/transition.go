// Package transition has the state machine of a service's rollout. It is the only code that writes [state.Service.Step].
//
// Callers decide when a transition happens. The transition decides which fields it resets.
//
//	From                  To                    Transitions
//	any                   updating              Begin, Restart, Continue, AdvanceStage
//	any                   rollback              RollBack
//	any                   updating or rollback  RestartForDependency
//	updating              monitoring            Monitor
//	any                   paused                Pause, PauseForPlacement
//	paused                updating or rollback  Resume
//	any                   done                  Complete, Settle, SkipRun, HandOver
package transition

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Begin starts a rollout of the service's target. Its deadlines count from start, and earlier failures no longer count.
func Begin(svc *state.Service, start time.Time) { enter(svc, state.StepUpdating, start) }

// Restart starts a rollout that replaces all tasks.
func Restart(svc *state.Service, now time.Time) {
	svc.Restart++
	Begin(svc, now)
}

// RestartForDependency replaces all tasks because those of a dependency were replaced. A rollback stays one.
func RestartForDependency(svc *state.Service, now time.Time) {
	step := state.StepUpdating
	if svc.Step == state.StepRollback {
		step = state.StepRollback
	}
	svc.Restart++
	enter(svc, step, now)
	clearReason(svc)
}

// RollBack marks the target as bad, and starts the return to the stable spec.
func RollBack(svc *state.Service, now time.Time) {
	svc.Bad = svc.Target
	svc.BadRevision = svc.Revision
	svc.SkipsSteps = false
	svc.Review = nil
	svc.Target = svc.Stable
	svc.Revision = svc.StableRevision
	svc.Stage = 0
	svc.StageAt = time.Time{}
	svc.Metrics = nil
	svc.Halted = nil
	enter(svc, state.StepRollback, now)
}

// Continue records that tasks have yet to be replaced. Deadlines and failures stay as they are.
func Continue(svc *state.Service) { svc.Step = state.StepUpdating }

// AdvanceStage ends the current canary or blue-green step, and continues with the next.
func AdvanceStage(svc *state.Service, now time.Time) {
	svc.Stage++
	svc.StageAt = now
	svc.Metrics = nil
	Continue(svc)
}

// Monitor records that all tasks are replaced, and that the last ones are being watched.
func Monitor(svc *state.Service) { svc.Step = state.StepMonitoring }

// Pause stops a rollout that has failed or is blocked. Its failed tasks stay recorded.
func Pause(svc *state.Service, why state.Reason) {
	svc.Step = state.StepPaused
	svc.Reason = why
}

// PauseForPlacement stops a rollout until there is room. It forgets the failed tasks, which would keep it from resuming.
func PauseForPlacement(svc *state.Service) {
	svc.Step = state.StepPaused
	svc.Failed = nil
}

// Resume continues a paused update or rollback with new deadlines. why replaces the reason of the pause.
func Resume(svc *state.Service, why state.Reason, now time.Time) {
	step := state.StepUpdating
	if svc.Bad != "" {
		step = state.StepRollback
	}
	enter(svc, step, now)
	svc.Reason = why
}

// Complete ends a rollout whose tasks are all current and healthy. kept is the spec that a partition holds back, or nil.
func Complete(svc *state.Service, kept *state.Kept) {
	Settle(svc)
	clearReason(svc)
	svc.Kept = kept
	svc.Migrated = false
	svc.Metrics = nil
	svc.Halted = nil
}

// Settle makes the target the stable spec without a rollout, as for a scheduled job.
func Settle(svc *state.Service) {
	svc.Step = state.StepDone
	if svc.Stable != svc.Target {
		svc.FormerStable = ""
	}
	svc.Stable = svc.Target
	svc.StableRevision = svc.Revision
	svc.Failed = nil
	svc.Stage = 0
	svc.StageAt = time.Time{}
	svc.Aside = nil
	svc.Kept = nil
	svc.IsUndone = false
}

// SkipRun ends the rollout of a job that must not run again. The tasks of the spec instead stand in for the target's.
func SkipRun(svc *state.Service, instead string) {
	svc.Step = state.StepDone
	svc.Instead = instead
	svc.IsUndone = false
}

// HandOver ends the rollout of a service that stops for its successor. It has no stable spec afterwards.
func HandOver(svc *state.Service) {
	svc.Step = state.StepDone
	svc.Stable = ""
	svc.StableRevision = manifest.Revision{}
}

// Paused returns a stand-in for a service that stalls a deployment without a paused rollout. It is never stored.
func Paused(why state.Reason) *state.Service {
	return &state.Service{Step: state.StepPaused, Reason: why}
}

// WithoutRollout returns a copy on which tasks can be placed without affecting the rollout. It is never stored.
func WithoutRollout(svc state.Service) state.Service {
	svc.Step = state.StepDone
	svc.Reason = state.Reason{}
	return svc
}

// enter starts the deadlines of a step, without failed tasks.
func enter(svc *state.Service, step state.Step, start time.Time) {
	svc.Step = step
	svc.Started = start
	svc.Failed = nil
}

// clearReason drops the reason, unless it is the cause of a rollback.
func clearReason(svc *state.Service) {
	if svc.Bad == "" {
		svc.Reason = state.Reason{}
	}
}
