package compose

import (
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *converter) health(in types.ServiceConfig) *manifest.Health {
	h := in.HealthCheck
	if h == nil {
		return nil
	}
	if h.Disable || len(h.Test) > 0 && h.Test[0] == "NONE" {
		return &manifest.Health{Disabled: true}
	}
	if len(h.Test) > 0 && h.Test[0] != "CMD" && h.Test[0] != "CMD-SHELL" {
		c.Refuse(in.Name, "healthcheck.test", "a list must begin with CMD, CMD-SHELL or NONE, not %q", h.Test[0])
	}
	if len(h.Test) == 1 {
		c.Refuse(in.Name, "healthcheck.test", "missing command; add one after %s", h.Test[0])
	}
	if len(h.Test) > 2 && h.Test[0] == "CMD-SHELL" {
		c.Notice(in.Name, "healthcheck.test", "healthcheck.test: CMD-SHELL runs only its first string, "+
			"and the others become $0, $1 and so on; join them into one string, or use CMD")
	}
	out := &manifest.Health{Test: h.Test}
	span := func(key string, d *types.Duration) manifest.Duration {
		if d != nil && *d < 0 {
			c.Refuse(in.Name, "healthcheck."+key, "the duration must not be negative")
		}
		if d == nil {
			return 0
		}
		return manifest.Duration(*d)
	}
	out.Interval, out.Timeout = span("interval", h.Interval), span("timeout", h.Timeout)
	out.StartPeriod, out.StartInterval = span("start_period", h.StartPeriod), span("start_interval", h.StartInterval)
	if h.Retries != nil {
		out.Retries = int(min(*h.Retries, 1000))
	}
	return out
}
