package rollout

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps the deployed version running in the slots that an update cannot reach yet. Such a slot still counts
// as outdated, and gets the target once the update continues.

// isUpdateDelayed reports whether a task of the target could not start now, because of another service.
func (in *Input) isUpdateDelayed() bool {
	return in.Gate.ID != "" || in.Hold.ID == catalog.ReasonDependsOn || in.Hold.ID == catalog.DependsOnFailed
}

// needsDeployed reports whether a slot without a running task gets the deployed version instead of the target.
func (m *machine) needsDeployed(slot Slot) bool {
	svc := &m.out.Service
	isPaused := svc.Step == state.StepPaused && !Awaits(svc.Reason) || svc.Halted != nil
	followsBackup := slices.ContainsFunc(slot.Tasks, func(t Task) bool { return t.Backup != "" && m.isDeployed(&t) })
	isDue := isPaused && (slot.LostSpec == svc.Stable || followsBackup)
	if m.in.Hold.ID == catalog.PolicyDenied { // no further slot gets a denied version
		isDue = slot.LostSpec != svc.Target && !slices.ContainsFunc(slot.Tasks, func(t Task) bool { return t.Spec == svc.Target })
	}
	if m.in.isUpdateDelayed() {
		isDue = isPaused || !m.mayBeStoppedForUpdate()
	}
	return isDue && slot.Held == nil && m.in.MayRunStable != nil && m.in.MayRunStable(slot.Number)
}

// mayBeStoppedForUpdate reports whether a stop has just ended. It may have been meant to keep the old version away from
// a migration, so the update gets its progress deadline first.
func (m *machine) mayBeStoppedForUpdate() bool {
	svc := &m.out.Service
	return svc.Hold == state.HoldResuming && m.isBefore(svc.Started.Add(m.policy.Deadline.Std()))
}

// fillSlot creates the task of an empty slot.
func (m *machine) fillSlot(slot Slot) {
	svc := &m.in.Service
	move := Move{
		Verb:  Make,
		Slot:  slot.Number,
		Ready: stoppingTask(slot.Tasks) != nil && !m.policy.StartFirst,
		Held:  slot.Held,
		Why:   state.Reason{ID: catalog.TaskMissing, Message: "the slot has no task"},
	}
	isUpdate := m.in.MayRunStable != nil && slot.Held == nil
	switch {
	case m.needsDeployed(slot):
		move.Held = &state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}
	case isUpdate && m.in.Hold.ID == catalog.ReasonDependsOn && m.mayBeStoppedForUpdate():
		return
	case m.dataHolder != nil:
		move.Ready = true
	}
	m.addMove(move)
}

// withdrawGated stops a slot's only task if it has never started and the update has stalled behind another service.
// The deployed version then fills the slot. It reports whether it did.
func (m *machine) withdrawGated(slot Slot, cur *Task, old []*Task) bool {
	if cur == nil || m.isDeployed(cur) || len(old) > 0 || m.out.Service.Step != state.StepPaused || m.in.Gate.ID == "" {
		return false
	}
	isGated := cur.Report.Phase == state.PhaseWaiting && converge.Gated(cur.Report.Reason)
	if !isGated || cur.IsUnheard || !cur.Done.IsZero() || converge.HasBegun(cur.Report) || !m.needsDeployed(slot) {
		return false
	}
	m.stop(slot, []*Task{cur}, state.Reason{ID: catalog.TaskSuperseded, Message: "cannot start, so the deployed version runs instead"})
	return true
}

// tendDeployed starts a prepared task of the deployed version in an outdated slot, and records when it is ready. It
// reports whether the slot gets no other move.
func (m *machine) tendDeployed(slot Slot, cur *Task, old []*Task) bool {
	if len(old) == 0 || m.in.MayRunStable == nil || m.isBeforeSwitch() {
		return false
	}
	t := old[len(old)-1]
	switch {
	case !m.isDeployed(t) || !t.Done.IsZero():
		return false
	case isServing(t) && len(old) == 1 && (cur == nil || m.in.isUpdateDelayed()):
		m.addMove(Move{Verb: Done, Slot: slot.Number, Task: t.ID})
		return true
	case cur == nil && (t.Desired == state.DesiredReady || len(old) > 1) && m.needsDeployed(slot):
		m.continueReplacement(slot, t, old[:len(old)-1])
		return true
	}
	return false
}

// isLeftFromBackup reports whether an outdated task was prepared for the end of a backup, and will not be started.
func (m *machine) isLeftFromBackup(slot Slot, t *Task) bool {
	if t.Backup == "" || t.Desired != state.DesiredReady {
		return false
	}
	mayRunLater := m.in.Hold.ID == catalog.ReasonDependsOn && m.isDeployed(t) && m.in.MayRunStable != nil && m.in.MayRunStable(slot.Number)
	return !mayRunLater
}

// isDeployed reports whether a task has the version that an unfinished update replaces.
func (m *machine) isDeployed(t *Task) bool {
	svc := &m.in.Service
	return (t.Spec == svc.Stable || t.HasOldValues) && svc.Stable != svc.Target
}

// runsDeployed reports whether a slot has such a task that is meant to run, although it may be restarting.
func (m *machine) runsDeployed(slot Slot) bool {
	return slices.ContainsFunc(slot.Tasks, func(t Task) bool {
		return t.Desired == state.DesiredRun && m.isDeployed(&t) && !t.Report.HasEnded()
	})
}
