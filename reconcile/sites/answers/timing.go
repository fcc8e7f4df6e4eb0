package answers

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// How long the checks wait. A longer time delays each deployment or each rollback, and a shorter one takes a slow start
// for a mistake.
const (
	// baselineWait is how long a deployment waits for the answers from before it.
	baselineWait = 500 * time.Millisecond
	// undoTime is how long a stack that cannot go back waits for others to do so, before it stalls.
	undoTime = 2 * time.Second

	// AnswerWatch is how long after the end of its rollouts a deployment waits for the sites on its networks.
	AnswerWatch = 10 * time.Minute

	// A closed port is a mistake once the task has listened elsewhere, without further change, for this long:
	remapGrace     = 3 * time.Second  // it has been running, and only the port or route changed
	misplacedGrace = 10 * time.Second // the port or route worked before
	firstUseGrace  = 30 * time.Second // it never worked, so there is nothing to compare with
)

// clock compares deadlines with the log time, and remembers the earliest one that has not passed.
type clock struct{ now, wake time.Time }

func (c *clock) hasPassed(at time.Time) bool {
	if !c.now.Before(at) {
		return true
	}
	c.wake = plan.Earlier(c.wake, at)
	return false
}

// startTime returns how long a task of the spec may take to serve.
func startTime(spec *manifest.Service) time.Duration {
	longest := deployment.NormalStart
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
