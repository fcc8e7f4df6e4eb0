package worker

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// currentReport returns the last observed status of a local task, or the log's report of any other. A local task counts
// as ready only once the log has that too: its name resolves only then, and dependents look it up at once.
func (w *Worker) currentReport(view *state.View, t state.Task) state.Report {
	r, _ := view.Reports.Get(t.ID)
	if own := w.lastReports[t.ID]; t.Node == w.cfg.Node && (!own.Ready() || r.Value.Ready()) {
		return own
	}
	return r.Value
}

// reportRetryDelay is the delay after a failed or repeated proposal.
const reportRetryDelay = time.Second

// proposeReports proposes as many changes as fit in one log entry. One batch is in flight at a time; the rest goes with
// the next.
func (w *Worker) proposeReports(
	ctx context.Context, group *sync.WaitGroup, view *state.View, reports map[string]state.Report,
) {
	if w.reporting {
		return
	}
	var items []state.Item
	room := state.Batch
	add := func(c state.Change) { items, room = append(items, state.Item{c}), room-c.Size() }
	for _, change := range w.unreportedStops(view) { // first, because they explain the reports
		add(change)
	}
	node, _ := view.Nodes.Get(w.cfg.Node)
	isRepeated := false
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		old, ok := view.Reports.Get(id)
		r := *state.ForFormat(new(reports[id]), view.Format)
		isNew := !ok || !reflect.DeepEqual(normalizeReport(old.Value), normalizeReport(r))
		seemsLost := !isNew && r.Running() && old.At.Before(node.Value.Booted) // the boot was registered after it
		if room > 0 && (isNew || seemsLost) {
			add(state.Set(id, r))
			isRepeated = isRepeated || seemsLost
		}
	}
	vols, nEvents := 0, 0
	for ; room > 0 && vols < len(w.volumes.unreported); vols++ {
		vol := w.volumes.unreported[vols]
		add(state.Set(state.VolumeKey(vol.Node, vol.Kind, vol.Name), vol))
	}
	for ; room > 0 && nEvents < len(w.pendingEvents); nEvents++ {
		room -= state.Set("", w.pendingEvents[nEvents]).Size()
	}
	if len(items)+nEvents == 0 {
		return
	}
	events, found := w.pendingEvents[:nEvents:nEvents], w.volumes.unreported[:vols:vols]
	w.reporting, w.pendingEvents, w.volumes.unreported = true, w.pendingEvents[nEvents:], w.volumes.unreported[vols:]
	group.Go(func() {
		if keeper := w.host.DataKeeper; keeper != nil {
			items = append(keeper.UnreportedCheckpoints(), items...)
		}
		err := w.cfg.Log.Report(ctx, items, events)
		if err != nil || isRepeated {
			select {
			case <-ctx.Done():
			case <-time.After(reportRetryDelay):
			}
		}
		w.post(ctx, func() {
			w.reporting = false
			if err != nil {
				w.pendingEvents = append(events, w.pendingEvents...)
				w.volumes.unreported = append(found, w.volumes.unreported...)
				w.log.Warn("failed to report task status; retrying", "err", err)
			}
		})
	})
}

// normalizeReport makes reports comparable by replacing empty maps and lists with nil.
func normalizeReport(r state.Report) state.Report {
	if len(r.Images) == 0 {
		r.Images = nil
	}
	if len(r.Drift) == 0 {
		r.Drift = nil
	}
	return r
}

// reportAppliedSpecs confirms the spec of each task that has no action in progress. An in-place change of ports or
// limits starts no container, so nothing else would show the leader that it has taken effect. A task that has ended
// keeps its report, whose time is shown as the task's end.
func (w *Worker) reportAppliedSpecs(view *state.View, assigned []converge.Assignment) {
	if view.Format < state.ReportedSpecFormat {
		return
	}
	for i := range assigned {
		a := &assigned[i]
		report, ok := w.lastReports[a.ID]
		if !ok {
			continue
		}
		report.Spec = a.Task.Spec
		isBusy := w.memory[a.ID] != nil && w.memory[a.ID].Busy
		if isBusy || a.Last.HasEnded() && report.HasEnded() {
			report.Spec = a.Last.Spec
		}
		w.lastReports[a.ID] = report
	}
}
