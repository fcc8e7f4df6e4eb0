package worker

import (
	"maps"
	"reflect"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file routes traffic by the node's own reports while no leader takes them.

// Replica is the optional part of a [Log] that lets a node act without a leader.
type Replica interface {
	// Age returns the time since the last contact with the leader.
	Age() time.Duration
	// SyncView makes sure that no power cut takes the replica back before its current view.
	SyncView() error
}

func (w *Worker) timeWithoutLeader() time.Duration {
	if r, ok := w.cfg.Log.(Replica); ok {
		return r.Age()
	}
	return 0
}

func (w *Worker) isLeaderless() bool { return w.timeWithoutLeader() >= converge.LeaderlessDelay }

// ownView holds the reports that override those of the log. Only the loop changes them.
type ownView struct {
	mu      sync.Mutex
	reports map[string]state.Report
	stops   []state.Change // to the records of local stops
	view    *state.View    // the last result, or nil
	changed chan struct{}  // closed when the reports change
	until   time.Time      // when the reports expire
}

// OwnView returns the view by which this node routes traffic, and a channel that is closed when that changes without a
// log entry. With a leader, it is the given view. It may be called from any goroutine, and on a nil worker.
func (w *Worker) OwnView(v *state.View) (*state.View, <-chan struct{}) {
	if w == nil {
		return v, nil
	}
	o := &w.own
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	if len(o.reports)+len(o.stops) == 0 {
		return v, o.changed
	}
	if o.view == nil || o.view.Index != v.Index {
		o.view = endpoints.WithOwnReports(v, endpoints.Observer{Node: w.cfg.Node, Reports: o.reports}, o.stops...)
	}
	return o.view, o.changed
}

func (w *Worker) routingView(v *state.View) *state.View {
	own, _ := w.OwnView(v)
	return own
}

// trustOwnReports updates the own view, and returns when to do so again, or zero. After a leader's return, the tasks keep
// their traffic for as long again, so that it can take their reports and check them.
func (w *Worker) trustOwnReports(view *state.View, now time.Time) (wake time.Time) {
	o := &w.own
	stops := w.unreportedStops(view)
	var reports map[string]state.Report
	switch {
	case w.isLeaderless():
		reports = maps.Clone(w.lastReports)
		o.until = now.Add(converge.LeaderlessDelay)
		wake = now.Add(converge.LeaderlessDelay / 3)
	case now.Before(o.until):
		reports = maps.Clone(w.lastReports)
		maps.DeleteFunc(reports, func(id string, _ state.Report) bool { return o.reports[id].Node == "" })
		wake = o.until
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if reflect.DeepEqual(reports, o.reports) && reflect.DeepEqual(stops, o.stops) {
		return wake
	}
	o.reports = reports
	o.stops = stops
	o.view = nil
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
	return now // dependents may start
}

// leaderlessAt returns when the node would begin to act by itself, or zero if that would change nothing.
func (w *Worker) leaderlessAt(view *state.View, assigned []converge.Assignment, now time.Time) time.Time {
	left := converge.LeaderlessDelay - w.timeWithoutLeader()
	for i := 0; left > 0 && i < len(assigned); i++ {
		a := &assigned[i]
		svc := view.Services.Ref(a.Key())
		isWithheld := svc != nil && len(svc.Value.Withheld) > 0
		if w.reporting || isWithheld || a.IsAuthorized && a.Done.IsZero() {
			return now.Add(left)
		}
	}
	return time.Time{}
}
