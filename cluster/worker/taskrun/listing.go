package taskrun

import (
	"context"
	"sync/atomic"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// sharedListing is the last listing of all containers. Each asks every shim, so one for each task of a large
// deployment would take quadratic time.
type sharedListing struct {
	begun atomic.Uint64 // counts the listings
	turn  chan struct{} // holds a value while one is under way, and guards the rest
	all   []runtime.Container
	err   error
}

// ListContainers returns a listing that has begun after the call. Concurrent callers share it, and must not change it.
func (h *Host) ListContainers(ctx context.Context) ([]runtime.Container, error) {
	l := &h.listing
	before := l.begun.Load()
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if isCurrent := l.begun.Load() > before && l.err == nil; !isCurrent {
		l.begun.Add(1)
		l.all, l.err = h.cfg.Runtime.List(ctx)
	}
	return l.all, l.err
}
