package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the traffic that stopping tasks keep.

func (w *Worker) reportKeptTraffic(view *state.View, assigned []converge.Assignment) {
	for i := range assigned {
		a := &assigned[i]
		report := w.lastReports[a.ID]
		if report.Phase != state.PhaseStopping {
			continue
		}
		m := w.memoryOf(a.ID)
		if m.keeps == nil {
			m.keeps = new(endpoints.KeptAtStop(view, &a.Task, &a.Last))
			if a.Last.Keeps != "" { // an earlier agent has begun the stop
				m.keeps = new(state.TrafficUDP)
			}
		}
		report.Keeps = *m.keeps
		w.lastReports[a.ID] = report
	}
}

// setKeeps returns once a pass has applied the change. It may be called from any goroutine.
func (w *Worker) setKeeps(ctx context.Context, m *taskMemory, kept state.Traffic) {
	applied := make(chan struct{})
	w.post(ctx, func() {
		m.keeps = &kept
		w.afterPass = append(w.afterPass, applied)
	})
	select {
	case <-applied:
	case <-ctx.Done():
	}
}

func (w *Worker) endPass() {
	for _, applied := range w.afterPass {
		close(applied)
	}
	w.afterPass = nil
}
