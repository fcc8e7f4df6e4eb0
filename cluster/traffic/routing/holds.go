package routing

import (
	"cmp"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps the errors of a requested stop, a backup or a restore from counting afterward. While a service stays
// stopped, the routes of other services are still watched, because they may not need it.

// maxReturnTime is how long a service that does not become ready after a hold excuses errors.
const maxReturnTime = 2 * time.Minute

// stopSpan has the wall times at which a service was first and last seen stopped.
type stopSpan struct{ first, last time.Time }

func hasHolds(v *state.View) bool {
	for range state.Holds.All(v) {
		return true
	}
	return false
}

// followHolds returns since when errors are excused: by service key for the services that are stopped, and by stack for
// the routes that may lead to a service that is returning.
func (c *errorCounter) followHolds(v *state.View, now time.Time) (excused map[string]time.Time) {
	former := c.stops
	c.stops = map[string]stopSpan{}
	excused = map[string]time.Time{}
	for key, e := range v.Services.All() {
		h, wasHeld := former[key]
		if e.Value.Hold == state.HoldStopped {
			c.stops[key] = stopSpan{first: cmp.Or(h.first, now), last: now}
			excused[key] = c.stops[key].first
			continue
		}
		if !wasHeld || now.Sub(h.last) > maxReturnTime || v.ServiceSpec(e.Value.Target).Job() {
			continue
		}
		if e.Value.Hold == state.HoldResuming {
			c.stops[key] = h
		}
		name, _, _ := strings.Cut(key, "/")
		stack, _ := v.Stacks.Get(name)
		for _, affected := range append(c.routed.Frontends(v, &stack.Value), name) {
			if other, isExcused := excused[affected]; !isExcused || h.first.Before(other) {
				excused[affected] = h.first
			}
		}
	}
	return excused
}

// forgetErrors drops an excused route's sample if it has errors, and its fault unless that is older than the hold.
func (w *routeWatch) forgetErrors(stats ingress.RouteStats, excused map[string]time.Time, now time.Time) {
	stack, _, _ := strings.Cut(stats.Service, "/")
	heldSince := cmp.Or(excused[stack], excused[stats.Service])
	if heldSince.IsZero() {
		return
	}
	if stats.Responses[4] != w.counted.Responses[4] || stats.Unanswered != w.counted.Unanswered {
		w.counted = stats
		w.since = now
	}
	if !w.noticed.Before(heldSince) {
		w.fault = nil
	}
}
