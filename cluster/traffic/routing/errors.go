package routing

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file reports the routes that answer almost only with errors. It counts the requests of real clients, and sends
// none. The leader decides what that means for a deployment.

const (
	minSample      = 5  // requests that are evaluated together
	failingPercent = 90 // of a sample
	// sampleLifetime is how long a sample may take to fill, and how long the errors of a route that has served its
	// revision are reported without further requests.
	sampleLifetime = 5 * time.Minute
	// departureLifetime is how long a URL may be without a route, and still count as having answered.
	departureLifetime = 10 * time.Minute
	// The counters are read more often while a stack with routes is being deployed.
	busyCountInterval, idleCountInterval = time.Second, 5 * time.Second
	refreshInterval                      = 15 * time.Second // of the record of a lasting fault
	maxRouteFaults                       = 200              // per node
)

// routeWatch is what one node knows about the answers of one route.
type routeWatch struct {
	counted ingress.RouteStats // at the start of the current sample
	since   time.Time          // wall time of that start
	// startedDeployed is set if the stack was Deployed or RolledBack at that start.
	startedDeployed bool

	isFrontend  bool // of a stack that is being deployed
	hasAnswered bool
	proven      time.Time // Outcome.Started of the last deployment after which it answered

	fault               *state.RouteFault // nil while it answers
	failingSince, wrote time.Time         // wall times
	failed              time.Time         // wall time of the last failing sample
	noticed             time.Time         // wall time of the first one
	answers             uint64            // good responses since a sample last failed by itself

	rise  regressionWatch
	pages pageWatch
}

// observe evaluates the requests since the last sample, if there are enough. It reports whether they failed.
func (w *routeWatch) observe(stats ingress.RouteStats, o state.Outcome, now time.Time) (hasFailed bool) {
	total := func(s ingress.RouteStats) (n uint64) {
		for _, count := range s.Responses {
			n += count
		}
		return n
	}
	if total(stats) < total(w.counted) { // the proxy has restarted
		w.counted = ingress.RouteStats{Service: stats.Service, URL: stats.URL}
	}
	requests, failed := total(stats)-total(w.counted), stats.Responses[4]-w.counted.Responses[4]
	if w.hasAnswered { // otherwise it may be normal for clients to leave, as with long polling
		failed += stats.Unanswered - w.counted.Unanswered
	}
	enough := uint64(minSample)
	if o.Kind == "" || w.isFrontend { // a single error delays the outcome; the leader waits for more
		enough = 1
	}
	if requests > 0 && requests < enough && now.Sub(w.since) < sampleLifetime {
		return false
	}
	hasEnded := o.Kind == state.Deployed || o.Kind == state.RolledBack
	isDeployed := w.startedDeployed && hasEnded
	unavailable := stats.Unavailable - w.counted.Unavailable
	unproven := stats.Unproven - w.counted.Unproven
	isPathBroken := stats.FailedPath != "" && stats.Recoveries == w.counted.Recoveries
	began := w.since
	w.counted = stats
	w.since = now
	w.startedDeployed = hasEnded
	isFailing := 100*failed >= failingPercent*requests
	switch {
	case requests < enough:
		return false
	case !isFailing && !w.continuesFault(failed, requests, isPathBroken):
		w.fault, w.hasAnswered = nil, true
		if isDeployed && 2*failed < requests {
			w.proven = o.Started
		}
		return false
	case w.fault == nil:
		_, service, _ := strings.Cut(stats.Service, "/")
		w.noticed = now
		w.failingSince, w.fault = began, &state.RouteFault{
			Service: service, URL: stats.URL, Deployment: o.Started, HasAnswered: w.hasAnswered, IsProven: w.proven.Equal(o.Started),
		}
	}
	w.fault.Requests += requests
	if isFailing {
		w.answers = 0
	} else {
		w.answers += requests - failed
	}
	if failed == 0 { // the leader sees the errors age
		return false
	}
	w.failed, w.fault.Lasted = now, now.Sub(w.failingSince)
	w.fault.IsUnavailable = 2*unavailable > failed
	w.fault.IsOfUnprovenPaths = 2*unproven > failed
	w.fault.Path = stats.FailedPath
	w.fault.PathFailed = stats.PathFailed
	w.fault.Failed += min(failed, requests)
	return true
}

// continuesFault reports whether a sample is part of the current fault, although some of its requests have worked. A
// few answers for other pages, such as those of a monitor, do not show that a broken one works again.
func (w *routeWatch) continuesFault(failed, requests uint64, isPathBroken bool) bool {
	if w.fault == nil {
		return false
	}
	percent := 100 * (w.fault.Failed + failed) / (w.fault.Requests + requests)
	isOutlier := 2*failed >= requests && percent >= failingPercent
	hasFewAnswers := w.answers+requests-failed < minSample
	return isOutlier || isPathBroken && hasFewAnswers && percent >= 50
}

// errorCounter follows all routes of one node.
type errorCounter struct {
	*router
	routed  routes.Index
	watches map[string]*routeWatch // by record name
	// departed has the last watch of each URL that has left its service, by URL. A route that moves may be absent a while.
	departed map[string]departure
	stops    map[string]stopSpan // by service key
}

type departure struct {
	*routeWatch
	at time.Time // wall time
}

func (r *router) runErrorCounter(ctx context.Context, _ control.State) error {
	c := errorCounter{router: r, watches: map[string]*routeWatch{}}
	for ctx.Err() == nil {
		v := r.View()
		c.wait(ctx, v, c.count(ctx, v))
	}
	return nil
}

// wait returns after the interval, or without one at the next change. A deployment or a hold ends an idle interval,
// because it could finish within it.
func (c *errorCounter) wait(ctx context.Context, v *state.View, interval time.Duration) {
	if interval == 0 {
		select {
		case <-ctx.Done():
		case <-c.Changed(v.Index):
		}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	for ctxtime.Sleep(ctx, busyCountInterval) {
		if now := c.View(); now.Index != v.Index && (len(c.routed.WatchedFrontends(now)) > 0 || hasHolds(now)) {
			return
		}
		for name, w := range c.watches {
			stack, _, _ := strings.Cut(name, "/")
			if e := c.View().Stacks.Ref(stack); e != nil && !e.Value.Outcome.Started.Equal(w.rise.deployment) {
				return
			}
		}
	}
}

// count reads the proxy's counters and stores the faults. It returns when to count again, or 0 without routes.
func (c *errorCounter) count(ctx context.Context, v *state.View) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	var stats ingress.Stats
	var frontends []string
	interval := time.Duration(0)
	if len(c.routed.Services(v)) > 0 {
		var err error
		if stats, err = c.proxy.Stats(ctx); err != nil {
			return checkInterval // the node's loop reports a proxy that does not answer
		}
		interval = idleCountInterval
		frontends = c.routed.WatchedFrontends(v)
	}
	records, now, old := state.RouteFaults.OnNode(c.ID), c.Now().Wall, c.watches
	c.watches = make(map[string]*routeWatch, len(stats.Routes))
	c.noteDepartures(old, stats.Routes, now)
	var changes []state.Change
	faults := 0
	interrupted := sync.OnceValue(func() []string { return c.interruptedStacks(v) })
	excused := c.followHolds(v, now)
	for _, route := range stats.Routes {
		stack, _, _ := strings.Cut(route.Service, "/")
		name := fmt.Sprintf("%s/%.16s", stack, manifest.Hash([]string{route.Service, route.URL}))
		e, _ := v.Stacks.Get(stack)
		o, w := e.Value.Outcome, old[name]
		hasInherited := false
		risen, _ := state.RouteRegressions.OnNode(c.ID).Get(v, name)
		if w == nil {
			stored, _ := records.Get(v, name)
			w = newRouteWatch(route, stored, now)
			if former, isMoved := c.departed[route.URL]; isMoved {
				w.inherit(former, o, now.Add(o.Started.Sub(c.Now().Log)), now)
				hasInherited = true
				delete(c.departed, route.URL)
			}
			w.rise = newRegressionWatch(route, o, risen.Value)
		}
		c.watches[name] = w
		w.isFrontend = slices.Contains(frontends, stack)
		isDeciding := o.Kind == "" || w.isFrontend
		w.forgetErrors(route, excused, now)
		isInterrupted := func() bool { return slices.Contains(interrupted(), stack) }
		w.rise.skipInterruption(route, isInterrupted)
		w.rise.observe(route, o, now)
		w.observePages(route, o, risen.Value, c.Now().Log, isInterrupted)
		wasFailing := w.fault != nil
		hasFailed := w.observe(route, o, now) || hasInherited && w.fault != nil
		if wasFailing && w.fault == nil && risen.Version == 0 {
			w.rise.dismiss(route, now)
		}
		if w.fault != nil && w.fault.IsProven && now.Sub(w.failed) > sampleLifetime {
			w.fault = nil
		}
		if isDeciding || w.fault != nil {
			interval = busyCountInterval
		}
		if w.fault != nil {
			faults++
		}
		// The leader needs every sample only while it decides.
		isAwaited := hasFailed && (isDeciding || w.fault.Lasted < time.Minute)
		if hasFailed && faults <= maxRouteFaults && (isAwaited || now.Sub(w.wrote) > refreshInterval) {
			w.wrote, changes = now, append(changes, records.Set(name, *w.fault))
		}
	}
	for name, e := range records.All(v) {
		if w := c.watches[name]; w == nil || w.fault == nil {
			changes = append(changes, records.Delete(name, e.Version))
		}
	}
	changes = append(changes, c.regressionChanges(v)...)
	if len(changes) > 0 {
		if err := commit(ctx, c.State, changes...); err != nil {
			c.Logger.Debug("failed to report the errors of routes", "err", err)
			return checkInterval
		}
	}
	return interval
}

// newRouteWatch starts to follow a route. The proxy and the record of a fault outlive the agent.
func newRouteWatch(stats ingress.RouteStats, stored state.Entry[state.RouteFault], now time.Time) *routeWatch {
	w := &routeWatch{counted: stats, since: now, hasAnswered: stats.Responses[1]+stats.Responses[2] >= minSample}
	if stored.Value.Service != "" {
		w.fault, w.failingSince, w.failed = &stored.Value, now.Add(-stored.Value.Lasted), now
	}
	return w
}

// noteDepartures remembers the watches whose routes are no longer served, and forgets those that nobody took over.
func (c *errorCounter) noteDepartures(watches map[string]*routeWatch, served []ingress.RouteStats, now time.Time) {
	maps.DeleteFunc(c.departed, func(_ string, d departure) bool { return now.Sub(d.at) > departureLifetime })
	isServed := make(map[[2]string]bool, len(served))
	for _, r := range served {
		isServed[[2]string{r.Service, r.URL}] = true
	}
	for _, w := range watches {
		if isServed[[2]string{w.counted.Service, w.counted.URL}] {
			continue
		}
		if c.departed == nil {
			c.departed = map[string]departure{}
		}
		c.departed[w.counted.URL] = departure{w, now}
	}
}

// inherit continues the watch of the service that had this URL before a rename or a move. Clients see one route. o is
// the deployment of the new stack, and started its wall time.
func (w *routeWatch) inherit(former departure, o state.Outcome, started, now time.Time) {
	w.hasAnswered = w.hasAnswered || former.hasAnswered
	if former.fault == nil || !former.at.Equal(now) { // after a gap, its errors say nothing about the present
		return
	}
	fault := *former.fault
	_, fault.Service, _ = strings.Cut(w.counted.Service, "/")
	// failingSince is the start of a sample, which can precede the first error.
	if former.failingSince.After(started.Add(-idleCountInterval)) && !fault.Deployment.Equal(o.Started) {
		fault.Deployment = o.Started
		fault.IsProven = false
	}
	w.fault = &fault
	w.failingSince = former.failingSince
	w.failed = former.failed
}
