// Package periodic runs the agent's periodic work, and counts its passes by name.
//
// An idle process pays more for waking up than for most passes. Intervals therefore end at multiples of their length,
// so that all work with related intervals shares one wake-up. Each [Work] runs in its caller's goroutine, so a pass
// that hangs delays no other.
package periodic

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// Tick is how often an idle agent wakes. An interval that applies at rest must be a multiple of it.
	Tick = 10 * time.Second
	// Sweep is the interval of housekeeping, and of work that an event wakes.
	Sweep = time.Minute
)

// Log is a replica of the Raft log.
type Log interface {
	View() *state.View
	Changed(after uint64) <-chan struct{}
}

// Follow calls pass with each new view of a log and the index of the last one, until it fails or ctx ends.
func Follow(ctx context.Context, log Log, pass func(v *state.View, seen uint64) error) error {
	for seen := uint64(0); ; {
		v := log.View()
		if err := pass(v, seen); err != nil {
			return err
		}
		seen = v.Index
		select {
		case <-ctx.Done():
			return nil
		case <-log.Changed(seen):
		}
	}
}

// Pass does the work once. Its view is nil without a log. It may return the interval until the next pass, or 0 for the
// usual one. An error ends the work.
type Pass func(ctx context.Context, v *state.View) (interval time.Duration, err error)

// Work says when a pass runs. Only Name is required.
type Work struct {
	Name     string
	Interval time.Duration // 0 = only when it is woken

	Log Log
	// WakesOn reports whether a change of the log after an index needs a pass.
	WakesOn func(v *state.View, after uint64) bool
	// Event is called before each pass. A receive from its channel starts the next.
	Event func() <-chan struct{}
	// Calls are run between passes, so they may use the data of a pass without a lock. Each starts the next pass.
	Calls Calls

	// IsExact makes an interval a deadline: it counts from the end of a pass, and shares no wake-up.
	IsExact bool
	Delay   time.Duration // before the first pass
	Pause   time.Duration // the least time between the starts of two passes
	// MayHang is set if a pass can block on a disk. Run then returns without it when its context ends.
	MayHang bool
}

// OnChange returns exact work that runs after each entry of a log, or after those that change one of some tables.
func OnChange(name string, log Log, tables ...string) Work {
	work := Work{Name: name, Log: log, WakesOn: AnyChange, IsExact: true}
	if len(tables) > 0 {
		work.WakesOn = Tables(tables...)
	}
	return work
}

// Run repeats a pass until it fails or ctx ends. It returns only the error of a pass.
func (w Work) Run(ctx context.Context, pass Pass) error {
	for pause := w.Delay; pause <= 0 && ctx.Err() == nil || ctxtime.Sleep(ctx, pause); {
		w.Calls.runPending()
		var event <-chan struct{}
		if w.Event != nil {
			event = w.Event()
		}
		var v *state.View
		if w.Log != nil {
			v = w.Log.View()
		}
		began := time.Now()
		interval, err := w.call(ctx, pass, v)
		count(w.Name, time.Since(began))
		if err != nil {
			return err
		}
		w.await(ctx, v, event, cmp.Or(interval, w.Interval))
		pause = w.Pause - time.Since(began)
	}
	return nil
}

// Do is like [Work.Run], for a pass that neither fails nor changes its interval.
func (w Work) Do(ctx context.Context, pass func(*state.View)) {
	_ = w.Run(ctx, func(_ context.Context, v *state.View) (time.Duration, error) { // only a pass could fail
		pass(v)
		return 0, nil
	})
}

func (w Work) call(ctx context.Context, pass Pass, v *state.View) (time.Duration, error) {
	if !w.MayHang {
		return pass(ctx, v)
	}
	type result struct {
		interval time.Duration
		err      error
	}
	done := make(chan result, 1)
	go func() {
		interval, err := pass(ctx, v)
		done <- result{interval, err}
	}()
	select {
	case r := <-done:
		return r.interval, r.err
	case <-ctx.Done():
		return 0, nil
	}
}

// await returns when the next pass is due. seen is the view of the last one.
func (w Work) await(ctx context.Context, seen *state.View, event <-chan struct{}, interval time.Duration) {
	var due <-chan time.Time
	if interval > 0 {
		if !w.IsExact {
			interval = Until(interval)
		}
		due = time.After(interval)
	}
	for {
		var changed <-chan struct{}
		if w.WakesOn != nil {
			changed = w.Log.Changed(seen.Index)
		}
		select {
		case <-ctx.Done():
			return
		case <-due:
			return
		case <-event:
			return
		case call := <-w.Calls:
			call()
			return
		case <-changed:
		}
		v := w.Log.View()
		if w.WakesOn(v, seen.Index) {
			return
		}
		seen = v
	}
}

// Until returns the time to the next multiple of an interval on the wall clock. It skips one that is very near, because
// a timer may fire just before the wall clock has reached its time.
func Until(interval time.Duration) time.Duration {
	now := time.Now()
	return now.Add(interval / 100).Truncate(interval).Add(interval).Sub(now)
}

// AtOnce is the interval of a pass that has more to do.
const AtOnce = time.Nanosecond

// Left returns the interval from now to a deadline, which may have passed. It is 0 only if the deadline is zero.
func Left(now, deadline time.Time) time.Duration {
	if deadline.IsZero() {
		return 0
	}
	return max(deadline.Sub(now), time.Millisecond)
}

// AnyChange is a [Work.WakesOn] for each entry of the log.
func AnyChange(*state.View, uint64) bool { return true }

// Tables returns a [Work.WakesOn] for some tables. All of them may have changed after index 0.
func Tables(names ...string) func(v *state.View, after uint64) bool {
	return func(v *state.View, after uint64) bool {
		for _, name := range names {
			if keys, isWhole := v.Since(after, name); after == 0 || !isWhole || len(keys) > 0 {
				return true
			}
		}
		return false
	}
}

// Signal is an event that is remembered until a pass receives it.
type Signal chan struct{}

// NewSignal returns a signal that is not set.
func NewSignal() Signal { return make(Signal, 1) }

// Set sets the signal. It does not block.
func (s Signal) Set() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Event is a [Work.Event].
func (s Signal) Event() <-chan struct{} { return s }

// Calls carries functions to the goroutine of a [Work].
type Calls chan func()

// Post waits until the work has taken a function, or ctx ends.
func (c Calls) Post(ctx context.Context, call func()) {
	select {
	case c <- call:
	case <-ctx.Done():
	}
}

func (c Calls) runPending() {
	for {
		select {
		case call := <-c:
			call()
		default:
			return
		}
	}
}

// Total is what the work of one name has cost this process.
type Total struct {
	Runs int
	Time time.Duration // elapsed, so it includes waiting
}

var (
	mu     sync.Mutex
	totals = map[string]Total{}
)

func count(name string, took time.Duration) {
	mu.Lock()
	defer mu.Unlock()
	totals[name] = Total{totals[name].Runs + 1, totals[name].Time + took}
}

// Totals returns the finished passes, by name.
func Totals() map[string]Total {
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(totals)
}
