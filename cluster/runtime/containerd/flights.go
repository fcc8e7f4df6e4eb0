package containerd

import (
	"context"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// flights deduplicates concurrent calls with the same key, like singleflight. The work continues while any caller waits
// for it.
type flights struct {
	mu     sync.Mutex
	active map[string]*flight
}

type flight struct {
	waiting int
	callers []context.Context // of everyone who joined, for progress reports
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
}

// do runs work, or joins the call in flight for key. It returns ctx's error when ctx ends. The last caller to leave
// cancels the work.
func (f *flights) do(ctx context.Context, key string, work func(context.Context) error) error {
	f.mu.Lock()
	fl := f.active[key]
	if fl == nil {
		shared, cancel := context.WithCancel(context.WithoutCancel(ctx))
		fl = &flight{cancel: cancel, done: make(chan struct{})}
		if f.active == nil {
			f.active = map[string]*flight{}
		}
		f.active[key] = fl
		go func() {
			fl.err = work(shared)
			f.mu.Lock()
			if f.active[key] == fl {
				delete(f.active, key)
			}
			f.mu.Unlock()
			cancel()
			close(fl.done)
		}()
	}
	fl.waiting++
	fl.callers = append(fl.callers, ctx)
	f.mu.Unlock()
	select {
	case <-fl.done:
		return fl.err
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	fl.waiting--
	if fl.waiting == 0 {
		// New callers must not join canceled work.
		if f.active[key] == fl {
			delete(f.active, key)
		}
		fl.cancel()
	}
	return ctx.Err()
}

// isIdle reports whether no work runs under key.
func (f *flights) isIdle(key string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.active[key] == nil
}

// report passes the progress of the work under key to the callers that still wait for it.
func (f *flights) report(key string, done, total int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if fl := f.active[key]; fl != nil {
		for _, ctx := range fl.callers {
			if ctx.Err() == nil {
				runtime.ReportProgress(ctx, done, total)
			}
		}
	}
}
