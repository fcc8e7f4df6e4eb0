package worker

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons that name the call that a task is waiting for. They are progress, not failures.
const (
	ReasonPulling   = "image.pulling"
	ReasonPreparing = "task.preparing"
)

// progress describes the call that an action is blocked in. The action writes it and the loop reads it.
type progress struct {
	mu          sync.Mutex
	call        state.Reason
	done, total int64
}

type progressKey struct{}

// ReportProgress records how many bytes an image transfer has received, for the status of the task that waits for
// it. A total of zero means unknown. Implementations of [Images] and [Peers] call it with the context they were given,
// from any goroutine and as often as they like. With any other context it does nothing.
func ReportProgress(ctx context.Context, done, total int64) {
	if p, ok := ctx.Value(progressKey{}).(*progress); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done, p.total = done, total
	}
}

// beginCall names the call that the action of ctx is about to make.
func beginCall(ctx context.Context, id, format string, args ...any) {
	if p, ok := ctx.Value(progressKey{}).(*progress); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.call, p.done, p.total = state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}, 0, 0
	}
}

// reason returns the current call with its byte counts.
func (p *progress) reason() state.Reason {
	const mib = 1 << 20
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.call
	switch {
	case max(p.done, p.total) < mib/20: // rounds to 0.0, as while another pull fetches a shared layer
	case p.total > 0:
		r.Message += fmt.Sprintf(": %.1f of %.1f MiB", float64(p.done)/mib, float64(p.total)/mib)
	default:
		r.Message += fmt.Sprintf(": %.1f MiB", float64(p.done)/mib)
	}
	return r
}

func (p *progress) received() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}

// progressInterval is how long an action runs before its progress is reported, and the time between
// updates. Each update is an entry in the Raft log.
const progressInterval = 2 * time.Second

// preparation is a pull or create in progress. These actions call other machines, so they report
// progress and can be canceled.
type preparation struct {
	progress progress
	cancel   context.CancelFunc
	cause    state.Reason // the task's reason when the action began, such as the error being retried
	shown    state.Reason
	received int64 // bytes at the last update
	updateAt time.Time
}

func newPreparation(ctx context.Context, cause state.Reason) (context.Context, *preparation) {
	p := &preparation{cause: cause, updateAt: time.Now().Add(progressInterval)}
	ctx, p.cancel = context.WithCancel(context.WithValue(ctx, progressKey{}, &p.progress))
	return ctx, p
}

// reason returns what the task reports. An earlier failure keeps its ID, because rollouts act on it.
func (p *preparation) reason(now time.Time) state.Reason {
	if !now.Before(p.updateAt) {
		p.shown, p.updateAt = p.progress.reason(), now.Add(progressInterval)
		received := p.progress.received()
		if p.cause.ID == ReasonRegistry && p.received > 0 && received > p.received { // the registry is back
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
		case a == nil || a.Desired == state.DesiredStop || a.End.ID != "":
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
