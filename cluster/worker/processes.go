package worker

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports what happens to the processes of a task: hooks that fail, a limit that is reached, and stops that
// do not end.

// forkMemory is how long a task is reported after the last process that it was refused.
const forkMemory = 10 * time.Minute

// refusedForks counts the processes and threads that a container could not start.
type refusedForks struct {
	count int64
	last  time.Time // when the count was last seen to rise
}

// countRefusedForks reads the counts of the running containers in the background.
func (w *Worker) countRefusedForks(ctx context.Context, group *sync.WaitGroup) {
	counter, ok := w.cfg.Inspector.(runtime.CounterReader)
	if !ok {
		return
	}
	running := w.host.RunningContainers()
	group.Go(func() {
		counts, post := map[string]int64{}, w.note
		for id := range running {
			if count, err := counter.RefusedForks(ctx, id); err == nil { // otherwise it has just been removed
				if counts[id] = count; count > 0 {
					post = w.post
				}
			}
		}
		post(ctx, func() { w.noteRefusedForks(counts, time.Now()) })
	})
}

// noteRefusedForks records the counts by container. The first count of an old container may be from long ago.
func (w *Worker) noteRefusedForks(counts map[string]int64, now time.Time) {
	earlier := w.refusedForks
	w.refusedForks = map[string]refusedForks{}
	for id, count := range counts {
		forks, isKnown := earlier[id]
		isYoung := now.Sub(w.containersByID[id].StartedAt) < forkMemory
		if count > forks.count && (isKnown || isYoung) {
			forks.last = now
		}
		forks.count = count
		w.refusedForks[id] = forks
	}
}

// reportProcesses adds the problems of their processes to the reports of tasks.
func (w *Worker) reportProcesses(now time.Time) {
	atLimit := w.processLimitWarnings(now)
	for id, report := range w.lastReports {
		m := w.memoryOf(id)
		if m.Trouble != nil && m.Trouble.Reason.Cause.Code == state.CauseSurvivedKill && !report.HasEnded() {
			report.Reason = m.Trouble.Reason
		}
		report.Warning = state.Reason{}
		if report.Running() {
			report.Warning = cmp.Or(atLimit[id], m.hookWarning)
		}
		w.lastReports[id] = report
	}
}

// processLimitWarnings returns the warning of each task with a container that has lately been refused a process.
func (w *Worker) processLimitWarnings(now time.Time) map[string]state.Reason {
	warnings := map[string]state.Reason{}
	for _, c := range w.containers {
		if c.Phase == converge.Running && now.Sub(w.refusedForks[c.ID].last) < forkMemory {
			message := "container " + c.Name + " has reached its limit of processes and threads"
			warnings[c.Task] = state.Reason{ID: catalog.TaskProcessLimit, Message: message}.
				Advise("set `init: true` to reap zombies, or raise `pids_limit`")
		}
	}
	return warnings
}

// logExits writes the events about attempts that have ended to the agent's log, where the machine's admin looks first.
func (w *Worker) logExits(events []state.Event) []state.Event {
	for _, e := range events {
		isExit := e.Kind == converge.EventRestart || e.Kind == converge.EventFail
		if isExit && e.Reason.Is(catalog.ClassCrash) {
			w.log.Warn("task ended", "task", e.Task, "reason", e.Reason.ID, "cause", e.Reason.Message)
		}
	}
	return events
}
