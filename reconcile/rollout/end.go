package rollout

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file holds how a rollout comes to its end: all slots have what they should, and were watched; or nothing more can be done.

// finish moves the service's step on.
func (m *machine) finish() {
	svc := &m.out.Service
	if !m.active() {
		m.recover()
		return
	}
	if why := m.stuck(); why.ID != "" {
		svc.Step, svc.Reason = state.StepPaused, why
		m.out.Ended = true
		return
	}
	if m.beside && m.stands() {
		m.advance()
		return
	}
	lost := m.lost > 0 || m.broken > 0 && m.broken == m.unwell && (m.beside || !m.inFlight())
	if m.unmade == m.queued && lost && m.busy == 0 && len(m.out.Moves) == 0 {
		svc.Step = state.StepPaused
		m.out.Ended = true
		return
	}
	if m.unmade > 0 || m.unwell > 0 || len(m.out.Moves) > 0 || m.inFlight() {
		if svc.Step == state.StepMonitoring {
			svc.Step = state.StepUpdating
		}
		return
	}
	if until := m.watched(); m.in.Now.Before(until) {
		if svc.Step == state.StepUpdating {
			svc.Step = state.StepMonitoring
		}
		m.wake(until)
		return
	}
	if m.in.Away.ID == ReasonLease { // that is a matter of seconds, and then the slot gets another task
		return
	}
	if unreached(m.in.Slots) {
		svc.Step, svc.Reason = state.StepPaused, m.in.Away
		m.out.Ended = true
		return
	}
	if m.canary {
		m.advance()
		return
	}
	m.done()
}

// recover ends a paused rollout that became well after all. A canary does that only where nothing of the version before is left: there is nothing to compare with any more.
func (m *machine) recover() {
	tries := m.canary && (m.idle() || slices.ContainsFunc(m.in.Slots, func(s Slot) bool { return s.Held != nil && s.Number > m.in.Target.Partition }))
	if m.out.Service.Step != state.StepPaused || tries || m.unmade > 0 || m.unwell > 0 || len(m.out.Moves) > 0 || m.inFlight() || m.works() || m.in.Away.ID == ReasonLease || unreached(m.in.Slots) {
		return
	}
	for _, slot := range m.in.Slots { // what crashes again and again is well for a moment each time
		for _, t := range slot.Tasks {
			if end := t.Since.Add(m.policy.Monitor.Std()); m.in.Now.Before(end) {
				m.wake(end)
				return
			}
		}
	}
	m.done()
}

func (m *machine) done() {
	svc := &m.out.Service
	if svc.Bad == "" { // else it says why the bad spec was left, as long as Git asks for that
		svc.Reason = state.Reason{}
	}
	svc.Step, svc.Migrated = state.StepDone, false
	svc.Failed, svc.Stage, svc.StageAt, svc.Metrics, svc.Aside, svc.Halted = nil, 0, time.Time{}, nil, nil, nil
	svc.Stable, svc.StableRevision, svc.Kept = svc.Target, svc.Revision, nil
	for _, slot := range m.in.Slots { // where they differ, that of the last one: an update that may have to go back comes to it first
		if slot.Held != nil {
			svc.Kept = slot.Held
		}
	}
	m.out.Ended = true
}

// watched is when the last task has been watched for as long as the policy says: a job until it completes, and if that takes longer than a task has to be ready, so long.
func (m *machine) watched() (until time.Time) {
	for _, slot := range m.in.Slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			end := m.from(t, t.Done).Add(m.policy.Monitor.Std())
			if m.in.Target.Job() {
				if ended(&t.Report) {
					continue
				}
				end = m.due(t)
			}
			if end.After(until) {
				until = end
			}
		}
	}
	return until
}

// works says whether a job has tasks that did not complete.
func (m *machine) works() bool {
	return m.in.Target.Job() && slices.ContainsFunc(m.in.Slots, func(slot Slot) bool {
		return first(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && t.Report.Phase != state.PhaseComplete
		}) != nil
	})
}

// inFlight says whether any slot still holds more than its one task. What had its time to stop, and does not, is its node's matter: it gets no requests, and a rollout that waited
// for it might never end.
func (m *machine) inFlight() bool {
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
			if t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseStopping {
				end := t.Since.Add(limit)
				if !m.in.Now.Before(end) {
					continue
				}
				m.wake(end)
			}
			live++
		}
		waits = waits || slot.Extra && live > 0 || live > 1
	}
	return waits
}
