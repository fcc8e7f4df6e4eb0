package worker

import (
	"cmp"
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// progressInterval is how long an action runs before its progress is reported, and the time between
// updates. Each update is an entry in the Raft log.
const progressInterval = 2 * time.Second

// preparation is a pull or create in progress. These actions call other machines, so they report
// progress and can be canceled.
type preparation struct {
	progress runtime.Progress
	cancel   context.CancelFunc
	cause    state.Reason // the task's reason when the action began, such as the error being retried
	shown    state.Reason
	received int64 // bytes at the last update
	updateAt time.Time
	spec     string // if set, another spec cancels it
}

func newPreparation(ctx context.Context, cause state.Reason) (context.Context, *preparation) {
	p := &preparation{cause: cause, updateAt: time.Now().Add(progressInterval)}
	ctx, p.cancel = context.WithCancel(runtime.WithProgress(ctx, &p.progress))
	return ctx, p
}

// reason returns what the task reports. An earlier failure keeps its ID, because rollouts act on it.
func (p *preparation) reason(now time.Time) state.Reason {
	if !now.Before(p.updateAt) {
		p.shown, p.updateAt = p.progress.Reason(), now.Add(progressInterval)
		received := p.progress.Received()
		if p.cause.ID == catalog.ImageRegistry && p.received > 0 && received > p.received { // the registry is back
			p.cause = state.Reason{}
		}
		p.received = received
	}
	if p.cause.ID == "" || p.shown.ID == "" {
		return cmp.Or(p.cause, p.shown)
	}
	return state.Reason{ID: p.cause.ID, Message: p.cause.Message + "; now " + p.shown.Message}
}

// trackPreparations cancels the pulls and creates of unwanted tasks and adds the progress of the others
// to their reports. It returns the time of the next update, or zero.
func (w *Worker) trackPreparations(assigned map[string]*converge.Assignment, now time.Time) (next time.Time) {
	for id, m := range w.memory {
		switch p, a := m.preparing, assigned[id]; {
		case p == nil:
		case a == nil || a.Desired == state.DesiredStop || a.End.ID != "" || p.spec != "" && p.spec != a.Task.Spec:
			p.cancel()
		default:
			report := w.lastReports[id]
			report.Reason = p.reason(now)
			w.lastReports[id] = report
			next = earliest(next, p.updateAt)
		}
	}
	return next
}

// earliest returns the earlier of two wake times, where zero means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}
