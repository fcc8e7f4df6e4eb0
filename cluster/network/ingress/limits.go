package ingress

import (
	"net/netip"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// rateGeneration is the number of recent clients that a rate limit is sure to remember.
	rateGeneration = 1 << 15
	// retryBurst is the number of retries that a route may make before its budget applies.
	retryBurst = 10
	maxPending = 30 * time.Second // wait for a connection, unless the route has a timeout
)

// rateLimiter implements the generic cell rate algorithm. For each client, it stores the time at
// which the bucket is full again.
type rateLimiter struct {
	interval, tolerance time.Duration

	mu            sync.Mutex
	recent, older map[netip.Addr]time.Duration
}

func newRateLimiter(limit manifest.RateLimit) *rateLimiter {
	if limit.Requests == 0 {
		return nil
	}
	interval := limit.Per.Std() / time.Duration(limit.Requests)
	return &rateLimiter{interval: interval, tolerance: interval * time.Duration(limit.Burst-1)}
}

// take returns 0 if it admits a request, and otherwise the time to wait. The limiter may be nil.
func (l *rateLimiter) take(client netip.Addr, now time.Duration) time.Duration {
	if l == nil {
		return 0
	}
	if client.Is6() { // one subscriber has a whole /64
		client = netip.PrefixFrom(client, 64).Masked().Addr()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	full := max(l.recent[client], l.older[client], now)
	if wait := full - now - l.tolerance; wait > 0 {
		return wait
	}
	if l.recent == nil || len(l.recent) >= rateGeneration {
		l.recent, l.older = map[netip.Addr]time.Duration{}, l.recent
	}
	l.recent[client] = full + l.interval
	return 0
}

// earnRetry credits the retry budget for one request. The debt is in hundredths of a retry.
func (r *route) earnRetry() {
	if r.retryDebt.Load() > 0 {
		r.retryDebt.Add(-int64(r.retry.Budget))
	}
}

// spendRetry reports whether the budget allows one more retry.
func (r *route) spendRetry() bool {
	if r.retryDebt.Add(100) > 100*retryBurst {
		r.retryDebt.Add(-100)
		return false
	}
	return true
}

// acquireSlot waits until the route is below its connection limit.
func (x *exchange) acquireSlot() error {
	r := x.route
	if r.slots == nil {
		return nil
	}
	select {
	case r.slots <- struct{}{}:
		x.holdsSlot = true
		return nil
	default:
	}
	defer r.pending.Add(-1)
	if r.pending.Add(1) > int64(r.Limits.Pending) {
		return errOverloaded
	}
	wait := maxPending
	if r.Timeout > 0 {
		wait = x.timeLeft()
	}
	select {
	case r.slots <- struct{}{}:
		x.holdsSlot = true
		return nil
	case <-x.in.Context().Done():
		return x.in.Context().Err()
	case <-time.After(wait):
		return errOverloaded
	}
}
