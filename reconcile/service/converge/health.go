package converge

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Early probes follow each other after a quarter of the container's age, and at least minProbeDelay.
const (
	minProbeDelay     = 100 * time.Millisecond
	probeDelayDivisor = 4
)

// Check is the health check state of one attempt. It follows Docker: the container is starting until
// the first success, failures within start_period do not count, and retries consecutive failures make
// it unhealthy.
type Check struct {
	Spec    manifest.Health
	Started time.Time // when the container started
	Health  state.Health
	Failed  int       // consecutive failures that count
	Next    time.Time // when to check again

	due        time.Time // next check on Docker's schedule; zero unless Next is an early probe
	deadline   time.Time // a starting container does not turn unhealthy before this
	probeEarly bool
}

// NewCheck starts checking an attempt with exactly Docker's rules. h is starting, or the last known
// health of an adopted container.
func NewCheck(spec manifest.Health, started time.Time, h state.Health) Check {
	c := Check{Spec: spec, Started: started, Health: h}
	c.Next = started.Add(c.interval(started))
	return c
}

// NewStartupCheck is [NewCheck] with two additions for a container that has never been healthy. It is
// also probed between the regular checks, and failures of those probes do not count. And it stays
// starting for at least deadline, because killing a database during its first import loses data.
func NewStartupCheck(spec manifest.Health, started time.Time, h state.Health, deadline time.Duration) Check {
	c := NewCheck(spec, started, h)
	c.deadline, c.probeEarly = started.Add(deadline), true
	return c.schedule(c.Next, started)
}

// IsEarly reports whether the check at Next is an early probe, whose failure does not count.
func (c Check) IsEarly() bool { return !c.due.IsZero() }

// Result records the outcome of the check that finished at now.
func (c Check) Result(ok bool, now time.Time) Check {
	starting := c.Health == state.HealthStarting
	switch {
	case ok:
		c.Health, c.Failed = state.HealthHealthy, 0
	case c.IsEarly():
		return c.schedule(c.due, now)
	case starting && c.inStartPeriod(now):
	default:
		c.Failed++
		protected := starting && now.Before(c.deadline)
		if c.Failed >= max(c.Spec.Retries, 1) && !protected {
			c.Health = state.HealthUnhealthy
		}
	}
	return c.schedule(now.Add(c.interval(now)), now)
}

// schedule sets Next to the regular check at due, or to an early probe if one comes first.
func (c Check) schedule(due, now time.Time) Check {
	c.Next, c.due = due, time.Time{}
	early := now.Add(max(minProbeDelay, now.Sub(c.Started)/probeDelayDivisor))
	if c.probeEarly && c.Health == state.HealthStarting && early.Before(due) {
		c.Next, c.due = early, due
	}
	return c
}

// interval returns the delay until the next regular check.
func (c Check) interval(now time.Time) time.Duration {
	if c.Health == state.HealthStarting && c.inStartPeriod(now) && c.Spec.StartInterval > 0 {
		return min(c.Spec.StartInterval.Std(), c.Spec.Interval.Std())
	}
	return c.Spec.Interval.Std()
}

func (c Check) inStartPeriod(now time.Time) bool {
	return now.Before(c.Started.Add(c.Spec.StartPeriod.Std()))
}
