package ingress

import (
	"net/http"
	"sync/atomic"
	"time"
)

type routeCounters struct {
	responses          [5]atomic.Uint64
	microseconds       atomic.Int64
	retries, ejections atomic.Uint64
	unanswered         atomic.Uint64
	unavailable        atomic.Uint64
	paths              pathCounters
}

func (c *routeCounters) observe(status int, elapsed time.Duration) {
	if status == http.StatusServiceUnavailable {
		c.unavailable.Add(1)
	}
	c.responses[min(status/100, len(c.responses))-1].Add(1)
	c.microseconds.Add(elapsed.Microseconds())
}

type versionCounters struct {
	requests, errors atomic.Uint64
	unanswered       atomic.Int64
	microseconds     atomic.Int64
	latency          [buckets]atomic.Uint64
}

func (c *versionCounters) observeLatency(d time.Duration) {
	c.latency[bucketOf(d)].Add(1)
	c.microseconds.Add(d.Microseconds())
}

// watch counts a try as unanswered from the given time until stop is called.
func (c *versionCounters) watch(overdue time.Duration) (stop func()) {
	timer := time.AfterFunc(overdue, func() { c.unanswered.Add(1) })
	return func() {
		if !timer.Stop() {
			c.unanswered.Add(-1)
		}
	}
}

// Stats returns the counters of the current routes and versions.
func (p *Proxy) Stats() Stats {
	config := p.config.Load()
	out := Stats{Versions: map[string]Sample{}}
	for service, use := range config.activity {
		if out.Idle == nil {
			out.Idle = map[string]time.Duration{}
		}
		out.Idle[service] = use.idle()
	}
	for id, c := range config.counters {
		r := RouteStats{Service: id.service, URL: id.name, Retries: c.retries.Load(), Ejections: c.ejections.Load()}
		r.Unavailable = c.unavailable.Load()
		r.Unanswered = c.unanswered.Load()
		c.paths.addTo(&r)
		r.Seconds = float64(c.microseconds.Load()) / 1e6
		for class := range c.responses {
			r.Responses[class] = c.responses[class].Load()
		}
		out.Routes = append(out.Routes, r)
	}
	for key, c := range config.versions {
		s := Sample{Errors: c.errors.Load(), Requests: c.requests.Load(), Latency: map[int]uint64{}}
		s.Unanswered = uint64(max(0, c.unanswered.Load()))
		s.Seconds = float64(c.microseconds.Load()) / 1e6
		for bucket := range c.latency {
			if n := c.latency[bucket].Load(); n > 0 {
				s.Latency[bucket] = n
			}
		}
		out.Versions[key] = s
	}
	return out
}
