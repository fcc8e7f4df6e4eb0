package routing

import (
	"cmp"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file compares a route's first answers after a deployment with its last ones before it.

const (
	comparedRequests  = 20        // the size of a sample
	minRisenErrors    = 5         // in the first sample after a deployment
	regressionHorizon = time.Hour // later errors are not attributed to the deployment
)

// sample counts requests. It leaves out those with status 503, which a start or a stop explains.
type sample struct{ requests, failed, unproven uint64 }

func sampleOf(stats ingress.RouteStats) (s sample) {
	for _, count := range stats.Responses {
		s.requests += count
	}
	unavailable := min(stats.Unavailable, stats.Responses[4]) // the counters are not read at one instant
	return sample{requests: s.requests - unavailable, failed: stats.Responses[4] - unavailable, unproven: stats.Unproven}
}

func (s sample) isClean() bool { return s.requests > 0 && comparedRequests*s.failed <= s.requests }

func (s sample) isMostlyErrors() bool { return 2*s.failed > s.requests }

// regressionWatch follows one route on one node.
type regressionWatch struct {
	start      sample    // the counters at the start of the current sample
	current    sample    // since then
	deployment time.Time // Outcome.Started of the current sample
	isFinished bool      // that deployment had ended when the sample began
	wasClean   bool      // the last sample before any regression had no errors
	until      time.Time // wall time until which the current sample is the first after its deployment

	regression *state.RouteFault
}

// skipInterruption drops the current sample if it has errors, and a restore, a move or a restart explains them.
func (w *regressionWatch) skipInterruption(stats ingress.RouteStats, isExplained func() bool) {
	total := sampleOf(stats)
	if w.regression == nil && w.isFinished && total.failed > w.start.failed && isExplained() {
		w.start = total
	}
}

// dismiss forgets a regression whose errors were those of a fault that has ended. Further errors start another.
func (w *regressionWatch) dismiss(stats ingress.RouteStats, now time.Time) {
	if w.regression == nil && w.until.IsZero() {
		return
	}
	if w.regression != nil {
		w.until = now.Add(regressionHorizon)
	}
	w.regression = nil
	w.start = sampleOf(stats)
	w.current = sample{}
}

// interruptedStacks returns the stacks that are interrupted, and those whose routes may lead to them.
func (c *errorCounter) interruptedStacks(v *state.View) (names []string) {
	now := c.Now().Log
	for name, e := range v.Stacks.All() {
		if isInterrupted(v, name, now) {
			names = append(append(names, name), c.routed.Frontends(v, &e.Value)...)
		}
	}
	return names
}

// isInterrupted reports whether a service of the stack is held, or a task has changed just now, after the deployment.
func isInterrupted(v *state.View, stack string, now time.Time) bool {
	deployed, _ := v.Stacks.Get(stack)
	for key, svc := range v.Services.Below(stack + "/") {
		if v.ServiceSpec(svc.Value.Target).Job() {
			continue
		}
		if svc.Value.Hold != "" {
			return true
		}
		for id := range v.TasksOf(key) {
			r, _ := v.Reports.Get(id)
			if !r.Value.Ready() || r.At.After(deployed.Value.Outcome.Ended) && now.Sub(r.At) < 2*idleCountInterval {
				return true
			}
		}
	}
	return false
}

// observe adds the requests since the last call.
func (w *regressionWatch) observe(stats ingress.RouteStats, o state.Outcome, now time.Time) {
	total := sampleOf(stats)
	hasRestarted := total.requests < w.start.requests || total.failed < w.start.failed
	switch {
	case !w.deployment.Equal(o.Started) || !w.isFinished:
		if w.regression == nil && w.current.requests > 0 {
			w.wasClean = w.current.isClean() || w.wasClean && w.current.failed < minRisenErrors
		}
		*w = regressionWatch{
			start: total, deployment: o.Started, isFinished: o.Kind != "", wasClean: w.wasClean, until: now.Add(regressionHorizon),
		}
		return
	case hasRestarted:
		w.start = total
	}
	w.current = sample{requests: total.requests - w.start.requests, failed: total.failed - w.start.failed}
	haveWorked := 2*(total.unproven-w.start.unproven) <= w.current.failed
	hasRisen := w.wasClean && haveWorked && now.Before(w.until) && w.current.failed >= minRisenErrors && w.current.isMostlyErrors()
	switch {
	case hasRisen:
		_, service, _ := strings.Cut(stats.Service, "/")
		w.regression = &state.RouteFault{
			Service: service, URL: stats.URL, Deployment: o.Started, Failed: w.current.failed, Requests: w.current.requests,
			Path: stats.FailedPath,
		}
	case w.current.requests < comparedRequests:
		return
	case w.regression == nil || 4*w.current.failed < w.current.requests:
		w.regression = nil
		w.wasClean = w.current.isClean()
	}
	w.start = total
	w.current = sample{}
	w.until = time.Time{}
}

// newRegressionWatch starts to follow a route. The proxy's counters and the record outlive the agent.
func newRegressionWatch(stats ingress.RouteStats, o state.Outcome, stored state.RouteFault) regressionWatch {
	total := sampleOf(stats)
	w := regressionWatch{start: total, deployment: o.Started, isFinished: o.Kind != "", wasClean: total.isClean()}
	if stored.Service != "" && stored.Page == "" && stored.Deployment.Equal(o.Started) {
		w.regression = &stored
		w.wasClean = true
	}
	return w
}

// regressionChanges returns the changes that bring the node's records up to date.
func (c *errorCounter) regressionChanges(v *state.View) (changes []state.Change) {
	records := state.RouteRegressions.OnNode(c.ID)
	reported := map[string]bool{}
	for _, name := range state.Keys(c.watches) {
		w := c.watches[name]
		stored, isStored := records.Get(v, name)
		fault := cmp.Or(w.rise.regression, w.pages.record)
		// A route that fails completely is about to be reported as such.
		if fault == nil || w.fault != nil && !isStored || len(reported) == maxRouteFaults {
			continue
		}
		reported[name] = true
		isOtherPage := stored.Value.Page != fault.Page || fault.Page != "" && stored.Value.Path != fault.Path
		if isOtherPage || !stored.Value.Deployment.Equal(fault.Deployment) {
			changes = append(changes, records.Set(name, *fault))
		}
	}
	for name, e := range records.All(v) {
		if !reported[name] {
			changes = append(changes, records.Delete(name, e.Version))
		}
	}
	return changes
}
