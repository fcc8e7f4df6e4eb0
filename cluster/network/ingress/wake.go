package ingress

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A started task may not listen yet, and its node may not admit this proxy yet.
	acceptPoll, firstAcceptTimeout = 20 * time.Millisecond, 50 * time.Millisecond
	maxAwait                       = 2 * time.Second // of the agent's request for the awaited services
	maxWaitingForUpdate            = 4096            // requests of one service
)

var errNotAwake = errors.New("the service did not start in time")

// activity counts the use of a service that can sleep.
type activity struct {
	active atomic.Int64 // requests and WebSockets
	ended  atomic.Int64 // uptime
}

func (a *activity) end() {
	a.ended.Store(int64(uptime()))
	a.active.Add(-1)
}

func (a *activity) idle() time.Duration {
	if a.active.Load() > 0 {
		return 0
	}
	return uptime() - time.Duration(a.ended.Load())
}

// waitingRoom counts the requests that wait for a task, by service.
type waitingRoom struct {
	mu      sync.Mutex
	counts  map[string]int
	changed chan struct{} // closed when the set of services changes; may be nil
}

// add changes the count of a service, unless it would exceed the limit.
func (w *waitingRoom) add(service string, delta, limit int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.counts[service]
	if delta > 0 && before+delta > limit {
		return false
	}
	if w.counts == nil {
		w.counts = map[string]int{}
	}
	if w.counts[service] += delta; w.counts[service] == 0 {
		delete(w.counts, service)
	}
	if w.changed != nil && (before == 0 || before+delta == 0) {
		close(w.changed)
		w.changed = nil
	}
	return true
}

// services returns the sorted services, and a channel that is closed when they change.
func (w *waitingRoom) services() ([]string, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changed == nil {
		w.changed = make(chan struct{})
	}
	return slices.Sorted(maps.Keys(w.counts)), w.changed
}

// await returns the services as soon as they differ from known, or after maxAwait.
func (w *waitingRoom) await(known []string) []string {
	services, changed := w.services()
	if slices.Equal(services, known) {
		select {
		case <-changed:
		case <-time.After(maxAwait):
		}
		services, _ = w.services()
	}
	return services
}

// waitLimits returns how many requests may wait for a task of the route, and for how long. That is zero unless its
// service can sleep or is being replaced.
func (r *route) waitLimits() (queue int, timeout time.Duration) {
	switch {
	case r.Sleep != nil:
		return r.Sleep.Queue, r.Sleep.WakeTimeout.Std()
	case r.Successor != "":
		return maxWaitingForUpdate, min(r.WaitLimit, max(0, r.waitEnd-uptime()))
	}
	return 0, 0
}

// awaitTask holds the request until a task of its route accepts connections, if the route lets it wait.
func (x *exchange) awaitTask() error {
	queue, timeout := x.route.waitLimits()
	if timeout == 0 || x.route.pool.isAwake() {
		return nil
	}
	service := x.route.Service
	if !x.proxy.waiting.add(service, 1, queue) {
		return errOverloaded
	}
	defer x.proxy.waiting.add(service, -1, 0)
	ctx, cancel := context.WithTimeout(x.in.Context(), timeout)
	defer cancel()
	for limit := firstAcceptTimeout; ; {
		if isOver := x.route.Sleep == nil && x.route.Successor == ""; isOver || x.route.pool.accepts(ctx, &limit) {
			x.start = uptime() // the route's timeout begins now
			return nil
		}
		var poll <-chan time.Time
		if x.route.pool.hasTasks() {
			poll = time.After(acceptPoll)
		}
		select {
		case <-ctx.Done():
			return errNotAwake
		case <-poll:
		case <-x.config.replaced:
			x.config = x.proxy.config.Load()
			next := x.match(x.in.URL.Path).findMember(x.route.id)
			if next == nil {
				return errNoTask
			}
			x.route = next
		}
	}
}

// awaitSuccessor holds a request whose task has stopped accepting connections during an update.
func (x *exchange) awaitSuccessor() error {
	x.try.backend.hasAccepted.Store(false)
	x.try.end()
	if x.holdsSlot {
		<-x.route.slots
		x.holdsSlot = false
	}
	if err := x.awaitTask(); err != nil {
		return err
	}
	return x.acquireSlot()
}

func (p *pool) isAwake() bool {
	hasAccepted := func(b *backend) bool { return b.hasAccepted.Load() }
	return slices.ContainsFunc(p.stable.backends, hasAccepted) || slices.ContainsFunc(p.canary.backends, hasAccepted)
}

// accepts reports whether some task accepts a connection. The time limit grows when it is reached.
func (p *pool) accepts(ctx context.Context, limit *time.Duration) bool {
	for _, b := range slices.Concat(p.stable.backends, p.canary.backends) {
		if p.isAwake() {
			break
		}
		c, err := (&net.Dialer{Timeout: *limit}).DialContext(ctx, "tcp", b.host)
		if err == nil {
			c.Close()
			b.hasAccepted.Store(true)
		} else if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
			*limit = min(2**limit, dialTimeout)
		}
	}
	return p.isAwake()
}
