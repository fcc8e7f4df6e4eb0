package converge_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var checkStart = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func startupCheck(startPeriod, deadline time.Duration) converge.Check {
	spec := manifest.Health{Interval: manifest.Duration(10 * time.Second), StartPeriod: manifest.Duration(startPeriod)}
	return converge.NewStartupCheck(spec.WithDefaults(nil), checkStart, state.HealthStarting, deadline)
}

// runUntilChange checks a program that works from the given age on, until its health changes.
func runUntilChange(c *converge.Check, worksAt time.Duration) (age time.Duration, probes int) {
	for was := c.Health; c.Health == was && probes < 1000; probes++ {
		age = c.Next.Sub(checkStart)
		*c = c.Result(age >= worksAt, c.Next)
	}
	return age, probes
}

func TestEarlyProbesFindAReadyTask(t *testing.T) {
	for _, worksAt := range []time.Duration{0, 700 * time.Millisecond, 3 * time.Second, 11 * time.Second, time.Minute} {
		c := startupCheck(0, 5*time.Minute)
		age, probes := runUntilChange(&c, worksAt)
		if c.Health != state.HealthHealthy || age > worksAt*5/4+100*time.Millisecond || probes > 35 {
			t.Errorf("works at %s: %s at %s after %d probes", worksAt, c.Health, age, probes)
		}
		// Once healthy, neither early probes nor the deadline apply.
		if failed, probes := runUntilChange(&c, time.Hour); failed-age != 30*time.Second || probes != 3 {
			t.Errorf("unhealthy after %s and %d probes, want 30s and 3", failed-age, probes)
		}
	}
}

func TestNeverHealthyTaskGetsItsDeadline(t *testing.T) {
	for _, test := range []struct{ startPeriod, deadline, want time.Duration }{
		{0, 5 * time.Minute, 5 * time.Minute},
		{0, time.Second, 30 * time.Second}, // early probes use up no retries
		{10 * time.Minute, 5 * time.Minute, 10*time.Minute + 20*time.Second},
	} {
		c := startupCheck(test.startPeriod, test.deadline)
		if age, _ := runUntilChange(&c, time.Hour); c.Health != state.HealthUnhealthy || age != test.want {
			t.Errorf("%+v: %s at %s", test, c.Health, age)
		}
	}
}
