package answers

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// How long the checks wait. A longer time delays each deployment or each rollback, and a shorter one takes a slow start
// for a mistake.
const (
	// A deployment stays open until the proxies have had time to report errors:
	finalWatch  = 3 * time.Second // after the last old task has gone, which may have answered until then
	changeWatch = 5 * time.Second // after a service is pruned, or all services run again
	watchLimit  = time.Minute     // at most, if something outside the stack extends it, such as a restarting agent
	reportDelay = time.Second     // between an error and its record

	// A route fails if its errors are this many, last this long, and outlast the last change of the stack's tasks:
	minFailedRequests = 5
	errorSilence      = 10 * time.Second // also, without further errors for this long, the clients have left
	errorGrace        = 15 * time.Second

	// AnswerWatch is how long after a deployment the first errors of its routes still count against it.
	AnswerWatch = 10 * time.Minute

	// A closed port is a mistake once the task has listened elsewhere, without further change, for this long:
	remapGrace     = 3 * time.Second  // it has been running, and only the port or route changed
	misplacedGrace = 10 * time.Second // the port or route worked before
	firstUseGrace  = 30 * time.Second // it never worked, so there is nothing to compare with

	// A service may be unreachable for this long during a normal start, unless its checks allow more.
	normalStartTime = 45 * time.Second
)

// clock compares deadlines with the log time, and remembers the earliest one that has not passed.
type clock struct{ now, wake time.Time }

func (c *clock) hasPassed(at time.Time) bool {
	if !c.now.Before(at) {
		return true
	}
	if c.wake.IsZero() || at.Before(c.wake) {
		c.wake = at
	}
	return false
}

// startTime returns how long a task of the spec may take to serve.
func startTime(spec *manifest.Service) time.Duration {
	longest := normalStartTime
	add := func(h manifest.Health, delay manifest.Duration) {
		h = h.WithDefaults(nil)
		longest = max(longest, (delay + h.StartPeriod + h.Interval*manifest.Duration(h.Retries)).Std())
	}
	for _, c := range spec.Containers {
		if c.Health != nil && !c.Health.Disabled {
			add(*c.Health, 0)
		}
		for _, p := range []*manifest.Probe{c.Probe, c.Readiness, c.Startup} {
			if p != nil {
				add(p.Timing, p.Delay)
			}
		}
	}
	return longest
}

// warmUpTime returns how long a new task may answer 503.
func warmUpTime(spec *manifest.Service) time.Duration {
	longest := normalStartTime
	for _, c := range spec.Containers {
		if c.Health != nil {
			longest = max(longest, c.Health.StartPeriod.Std())
		}
		for _, p := range []*manifest.Probe{c.Probe, c.Readiness, c.Startup} {
			if p != nil {
				longest = max(longest, p.Timing.StartPeriod.Std())
			}
		}
	}
	return longest
}
