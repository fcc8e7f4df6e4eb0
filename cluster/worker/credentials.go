package worker

import (
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file tracks which leased credentials a task has. Each new attempt gets the current ones, and so do the
// templates that change in place. For anything else, the leader replaces the task.

// reportCredentials reports the credentials that are newer than those that a task was assigned with.
func (w *Worker) reportCredentials(assigned []converge.Assignment) {
	for i := range assigned {
		a := &assigned[i]
		report := w.lastReports[a.ID]
		report.Credentials = a.Last.Credentials
		if have := w.memoryOf(a.ID).credentials; have > state.CredentialsOf(&a.Task, &a.Last) && !a.Last.HasEnded() {
			report.Credentials = have
		}
		w.lastReports[a.ID] = report
	}
}
