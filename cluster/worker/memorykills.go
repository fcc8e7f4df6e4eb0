package worker

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the processes that the kernel kills for lack of memory in a container that keeps running, such as
// the workers of gunicorn or PHP-FPM.

const (
	// killCountDelay lets the kernel count the kill, and a container whose main process was killed exit.
	killCountDelay = time.Second
	killMemory     = 10 * time.Minute // how long a task is reported after its last kill
)

// memoryKills counts the kills in one container.
type memoryKills struct {
	count int
	last  time.Time
	isDue bool // an event has arrived since the count was read
	// isReading is set while the count is being read. Events arrive in bursts.
	isReading bool
}

// noteMemoryEvent records that a container has reached its memory limit.
func (w *Worker) noteMemoryEvent(id string) {
	if w.memoryKills[id] == nil {
		w.memoryKills[id] = &memoryKills{}
	}
	w.memoryKills[id].isDue = true
}

// reportMemoryKills adds the recent kills to the reports, and returns when they change next.
func (w *Worker) reportMemoryKills(
	ctx context.Context, group *sync.WaitGroup, view *state.View, assigned []converge.Assignment, now time.Time,
) (wake time.Time) {
	byTask := map[string]int{}
	for id, kills := range w.memoryKills {
		c := w.containersByID[id]
		if c.Phase != runtime.Running && c.Phase != runtime.Paused {
			delete(w.memoryKills, id)
			continue
		}
		if kills.isDue && !kills.isReading {
			w.countMemoryKills(ctx, group, c, kills)
		}
		if end := kills.last.Add(killMemory); now.Before(end) {
			byTask[c.Labels[taskrun.LabelTask]] += kills.count
			wake = earliest(wake, end)
		}
	}
	for i := 0; i < len(assigned) && view.Format >= state.AnswersFormat; i++ {
		if report := w.lastReports[assigned[i].ID]; report.MemoryKills != byTask[assigned[i].ID] {
			report.MemoryKills = byTask[assigned[i].ID]
			w.lastReports[assigned[i].ID] = report
		}
	}
	return wake
}

func (w *Worker) countMemoryKills(ctx context.Context, group *sync.WaitGroup, c runtime.Container, kills *memoryKills) {
	reader, ok := w.cfg.Inspector.(runtime.CounterReader)
	if !ok {
		return
	}
	kills.isDue, kills.isReading = false, true
	delay := min(killCountDelay*time.Duration(1+kills.count), 30*time.Second) // each count is an entry of the log
	group.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		counters, err := reader.Counters(ctx, c)
		w.post(ctx, func() {
			kills.isReading = false
			if err != nil || w.memoryKills[c.ID] != kills || int(counters.OOMKills) <= kills.count {
				return
			}
			w.health.countOOMKills(c.Labels[taskrun.LabelTask], int(counters.OOMKills)-kills.count)
			kills.count, kills.last = int(counters.OOMKills), time.Now()
		})
	})
}
