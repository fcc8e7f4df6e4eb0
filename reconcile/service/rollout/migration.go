package rollout

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file pauses a failing rollout while a new task may be migrating data.

// HasCrashed reports whether an attempt of a task has failed or exited.
func HasCrashed(r *state.Report) bool { return r.Failures > 0 || r.Ended.ID == catalog.TaskExited }

func (m *machine) awaitsMigration() bool {
	return m.policy.FailureAction != manifest.ActionRollback && !m.in.Target.Job() && m.in.isMigrating()
}

func (in *Input) isMigrating() bool { return in.Migrating != nil && in.Migrating() != "" }

// explainMigration turns the reason of a failure into that of the pause.
func explainMigration(failure state.Reason, data string) state.Reason {
	failure.ID = catalog.RolloutMigrating
	return failure.Restate("%s; the new version keeps running, because it may be migrating %s", failure.Message, data)
}

// resumeAfterMigration returns the service, resumed if no task is migrating any more. The deadlines start again,
// unless the migration has crashed: that failure then counts at once.
func resumeAfterMigration(in Input) state.Service {
	svc := in.Service
	if svc.Step != state.StepPaused || svc.Reason.ID != catalog.RolloutMigrating || in.isMigrating() {
		return svc
	}
	hasTask := func(is func(*state.Report) bool) bool {
		return slices.ContainsFunc(in.Slots, func(slot Slot) bool {
			cur, _ := splitCurrent(slot.Tasks)
			return slot.Held == nil && cur != nil && is(&cur.Report)
		})
	}
	start := svc.Started
	if !hasTask(HasCrashed) || hasTask(func(r *state.Report) bool { return r.Ready() && !HasCrashed(r) }) {
		start = in.Now
	}
	transition.Begin(&svc, start)
	svc.Reason = state.Reason{}
	return svc
}
