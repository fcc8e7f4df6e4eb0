package rollout

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides when a rollout is complete or paused.

// updateStep advances the service's step.
func (m *machine) updateStep() {
	svc := &m.out.Service
	if !m.isActive() {
		m.recoverFromPause()
		if m.in.Away.ID == catalog.TaskNodeAwaited && hasUnreachedSlot(m.in.Slots) && m.isPausedForStop() {
			m.pause(m.in.Away) // a slot that is down until an operator acts matters more
		}
		return
	}
	if why := m.blockedReason(); why.ID != "" {
		m.pause(why)
		return
	}
	if m.blueGreen && m.isGreenReady() {
		m.finishStep()
		return
	}
	onlyBrokenLeft := m.broken > 0 && m.broken == m.unready
	lost := m.lost > 0 || onlyBrokenLeft && (m.blueGreen || !m.hasSurplusTasks())
	quiet := m.busy == 0 && len(m.out.Moves) == 0
	if m.outdated == m.queued && lost && quiet {
		m.pause(svc.Reason)
		return
	}
	if m.hasWorkLeft() {
		if svc.Step == state.StepMonitoring {
			transition.Continue(svc)
		}
		return
	}
	if m.isBefore(m.monitorEnd()) {
		if svc.Step == state.StepUpdating {
			transition.Monitor(svc)
		}
		return
	}
	if m.in.Away.ID == catalog.TaskLeaseAwaited { // the lease expires within seconds
		return
	}
	if hasUnreachedSlot(m.in.Slots) {
		m.pause(m.in.Away)
		return
	}
	if m.canary {
		m.finishStep()
		return
	}
	m.complete()
}

// isPausedForStop reports whether the update has failed only because prepared tasks wait for old ones to stop. That
// says nothing about the new version, so the update may resume.
func (m *machine) isPausedForStop() bool {
	svc := &m.out.Service
	if svc.Step != state.StepPaused || svc.Reason.ID != catalog.RolloutDeadline || svc.Bad != "" {
		return false
	}
	waiting := 0
	for _, slot := range m.in.Slots {
		cur, old := splitCurrent(slot.Tasks)
		isPrepared := cur != nil && cur.Desired == state.DesiredReady && cur.Report.Phase == state.PhaseCreated
		if isPrepared && len(old) == 0 && stoppingTask(slot.Tasks) != nil && slices.Contains(svc.Failed, cur.ID) {
			waiting++
		}
	}
	return waiting > 0 && waiting == len(svc.Failed)
}

// recoverFromPause completes a paused rollout whose tasks have become healthy. A canary recovers
// only if no stable task is left.
func (m *machine) recoverFromPause() {
	tries := m.canary && (m.isScaledToZero() ||
		slices.ContainsFunc(m.in.Slots, func(s Slot) bool { return s.Held != nil && s.Number > m.in.Target.Partition }))
	if m.out.Service.Step != state.StepPaused || tries || m.hasWorkLeft() {
		return
	}
	if awaitsNode := m.in.Away.ID == catalog.TaskLeaseAwaited || hasUnreachedSlot(m.in.Slots); awaitsNode || m.hasRunningJob() {
		return
	}
	if m.isBefore(m.in.ProvenAt) {
		return
	}
	for _, slot := range m.in.Slots { // a crash-looping task is briefly healthy each time
		for _, t := range slot.Tasks {
			if m.isBefore(t.Since.Add(m.policy.Monitor.Std())) {
				return
			}
		}
	}
	m.complete()
}

func (m *machine) pause(why state.Reason) {
	transition.Pause(&m.out.Service, why)
	m.out.Ended = true
}

func (m *machine) complete() {
	var kept *state.Kept
	for _, slot := range m.in.Slots { // the last held slot wins, because updates reach it first
		if slot.Held != nil {
			kept = slot.Held
		}
	}
	transition.Complete(&m.out.Service, kept)
	m.out.Ended = true
}

// monitorEnd returns when the last monitor period ends. A job is monitored until it completes or
// reaches the progress deadline.
func (m *machine) monitorEnd() (until time.Time) {
	for _, slot := range m.in.Slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			end := m.startOf(t, t.Done).Add(m.policy.Monitor.Std())
			if m.in.Target.Job() {
				if t.Report.HasEnded() {
					continue
				}
				end = m.deadlineOf(t)
			}
			until = plan.Later(until, end)
		}
	}
	return until
}

// hasRunningJob reports whether a job has tasks that did not complete.
func (m *machine) hasRunningJob() bool {
	return m.in.Target.Job() && slices.ContainsFunc(m.in.Slots, func(slot Slot) bool {
		return findTask(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && t.Report.Phase != state.PhaseComplete
		}) != nil
	})
}

// hasSurplusTasks reports whether a slot still has more tasks than it should. A task that has
// overrun its time to stop is ignored: it gets no traffic and might block the rollout forever.
func (m *machine) hasSurplusTasks() bool {
	limit, waits := m.in.Target.StopLimit().Std()+m.policy.Deadline.Std(), false
	for _, slot := range m.in.Slots {
		if slot.Away || slices.Contains(m.needed, slot.Number) {
			continue
		}
		live := 0
		for _, t := range slot.Tasks {
			if t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseGone {
				continue
			}
			isStopping := t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseStopping
			if isStopping && !m.isBefore(t.Since.Add(limit)) {
				continue
			}
			live++
		}
		extraInUse := slot.Extra && live > 0
		waits = waits || extraInUse || live > 1
	}
	return waits
}

// blockedReason returns why the rollout cannot continue. After a policy denial, replacements in
// progress finish first.
func (m *machine) blockedReason() state.Reason {
	begun := m.in.Hold.ID == catalog.PolicyDenied && (m.busy > 0 || len(m.out.Moves) > 0)
	if isExternalCause(m.in.Hold) && m.outdated > 0 && !begun {
		return m.in.Hold
	}
	if why := gateReason(m.in.Slots, isExternalCause); why.ID != "" || len(m.out.Moves) > 0 {
		return why
	}
	return m.blocked
}

// hasWorkLeft reports whether any slot is outdated, unready or changing.
func (m *machine) hasWorkLeft() bool {
	return m.outdated > 0 || m.unready > 0 || len(m.out.Moves) > 0 || m.hasSurplusTasks()
}
