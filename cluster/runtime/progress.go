package runtime

import (
	"context"
	"fmt"
	"sync"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Progress describes the call that an action is blocked in. The action writes it and the loop reads it.
type Progress struct {
	mu          sync.Mutex
	call        state.Reason
	done, total int64
}

type progressKey struct{}

// WithProgress returns a context whose calls and transfers are recorded in p.
func WithProgress(ctx context.Context, p *Progress) context.Context {
	return context.WithValue(ctx, progressKey{}, p)
}

// ReportProgress records how many bytes an image transfer has received, for the status of the task that waits for
// it. A total of zero means unknown. Implementations of [Images] and [Peers] call it with the context they were given,
// from any goroutine and as often as they like. With any other context it does nothing.
func ReportProgress(ctx context.Context, done, total int64) {
	if p, ok := ctx.Value(progressKey{}).(*Progress); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done, p.total = done, total
	}
}

// BeginCall names the call that the action of ctx is about to make.
func BeginCall(ctx context.Context, id, format string, args ...any) {
	if p, ok := ctx.Value(progressKey{}).(*Progress); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.call, p.done, p.total = state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}, 0, 0
	}
}

// Reason returns the current call with its byte counts.
func (p *Progress) Reason() state.Reason {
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

// Received returns the bytes of the current transfer.
func (p *Progress) Received() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}
