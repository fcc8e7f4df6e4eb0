package worker

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file renders the templates of tasks. The files are on the tmpfs for secrets.

// noteStale requests or cancels the restart of an attempt for its templates.
func (m *taskMemory) noteStale(isStale bool, attempt int) {
	m.Stale = 0
	if isStale {
		m.Stale = attempt
	}
}

// scheduleRestarts decides when each task with a changed template restarts. It returns when a silent leader would no
// longer count, or zero.
func (w *Worker) scheduleRestarts(view *state.View, assigned []converge.Assignment, now time.Time) (wake time.Time) {
	left := converge.LeaderlessDelay - w.timeWithoutLeader()
	report := func(t state.Task) state.Report { return w.currentReport(view, t) }
	for i := range assigned {
		a := &assigned[i]
		m := w.memoryOf(a.ID)
		m.ScheduleRestart(view, a, report, left > 0, now)
		if m.Stale > 0 && now.Before(m.StaleAt) && left > 0 {
			wake = now.Add(left)
		}
	}
	return wake
}
