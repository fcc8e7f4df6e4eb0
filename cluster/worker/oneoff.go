package worker

import (
	"cmp"
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file makes the command of a session the first process of a one-off task. The command may hold secrets, so it is
// not in the Raft log, and the task's actions wait for the session. The command therefore never runs twice.

// awaitOneOffStart waits until the task of a session has started. It returns the first failure, because a user is waiting.
func (w *Worker) awaitOneOffStart(ctx context.Context, s *taskrun.ActiveSession) error {
	for {
		view := w.cfg.Log.View()
		task, exists := view.Tasks.Get(s.Task)
		entry, _ := view.Reports.Get(s.Task)
		report := &entry.Value
		isRemoved := !exists || task.Value.Desired == state.DesiredStop
		if isRemoved || report.HasEnded() || report.Retry || converge.Gated(report.Reason) {
			return errors.New(cmp.Or(report.Reason.Message, report.Ended.Message, "its task was removed"))
		}
		select {
		case <-w.cfg.Log.Changed(view.Index):
		case s.Offers <- struct{}{}:
		case result := <-s.Starts:
			return <-result
		case signal := <-s.Signals:
			return errors.New("it received " + signal)
		case <-s.Gone:
			return taskrun.ErrNoSession
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
