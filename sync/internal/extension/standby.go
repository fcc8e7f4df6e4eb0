package extension

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// standby is x-gitops: standby of a service.
type standby struct {
	Interval string `yaml:"interval" doc:"Time between copies, from 1s to 24h. Default 1m."`
	MaxPause string `yaml:"maxPause" doc:"Longest pause of the service for one copy, from 100ms to 1m. Default 5s."`
	MaxAge   string `yaml:"maxAge" doc:"Age at which the copy is stale and not used automatically. Default 5m, or three intervals if longer."`
	Failover string `yaml:"failover" enum:"manual automatic" doc:"Whether the service starts on the copy by itself when its node is lost. Default manual."`
}

// failoverDelay is roughly how much a copy ages between the loss of a node and the end of its leases.
const failoverDelay = 30 * time.Second

// applyStandby reads a service's standby settings.
func (c *Converter) applyStandby(s *manifest.Service, x *standby) {
	if x == nil {
		return
	}
	duration := func(key, text string, fallback, least, most time.Duration) time.Duration {
		if text == "" {
			return fallback
		}
		d, ok := parseAge(text)
		if !ok || d < least || d > most {
			pos, _ := c.Locate("services", s.Name, Key, "standby", key)
			c.Add(manifest.Error, "standby", pos, s.Name, "standby.%s is %q; use a duration from %s to %s",
				key, text, manifest.Duration(least), manifest.Duration(most))
			return fallback
		}
		return d
	}
	const day = 24 * time.Hour
	interval := duration("interval", x.Interval, time.Minute, time.Second, day)
	maxAge := duration("maxAge", x.MaxAge, max(5*time.Minute, 3*interval), interval+failoverDelay, 30*day)
	s.Standby = &manifest.Standby{
		Interval:  manifest.Duration(interval),
		MaxPause:  manifest.Duration(duration("maxPause", x.MaxPause, 5*time.Second, 100*time.Millisecond, time.Minute)),
		MaxAge:    manifest.Duration(maxAge),
		Automatic: x.Failover == "automatic",
	}
}
