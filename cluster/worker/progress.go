package worker

import (
	"context"
	"fmt"
	"sync"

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
	case p.total > 0:
		r.Message += fmt.Sprintf(": %.1f of %.1f MiB", float64(p.done)/mib, float64(p.total)/mib)
	case p.done > 0:
		r.Message += fmt.Sprintf(": %.1f MiB", float64(p.done)/mib)
	}
	return r
}
