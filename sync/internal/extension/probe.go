package extension

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Probe is a health check over the network.
type Probe struct {
	HTTP          string `yaml:"http" doc:"Path to request with GET. Status 200 to 399 passes."`
	TCP           bool   `yaml:"tcp" doc:"Only open a TCP connection."`
	Port          int    `yaml:"port" min:"1" max:"65535" doc:"Container port. Required."`
	Interval      string `yaml:"interval" doc:"Time between checks. Default 30s; 10s for readiness."`
	Timeout       string `yaml:"timeout" doc:"Time limit of one check. Default 30s; 10s for readiness."`
	StartPeriod   string `yaml:"startPeriod" doc:"Initial period in which failures do not count."`
	StartInterval string `yaml:"startInterval" doc:"Time between checks while starting. Default 5s; 1s for readiness."`
	Retries       int    `yaml:"retries" min:"1" max:"1000" doc:"Consecutive failures that fail the probe. Default 3."`
}

// Probe converts the probe at a key of a service. It returns nil if there is none or it is invalid.
func (c *Converter) Probe(service, key string, p *Probe) *manifest.Probe {
	if p == nil {
		return nil
	}
	pos, _ := c.Locate("services", service, Key, key)
	if p.Port == 0 || (p.HTTP == "") != p.TCP || p.HTTP != "" && !strings.HasPrefix(p.HTTP, "/") {
		c.Add(manifest.Error, "probe", pos, service,
			"%s needs a port, and either http: with a path such as /healthz, or tcp: true", key)
		return nil
	}
	duration := func(part, text string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			c.Add(manifest.Error, "probe", pos, service, "%s.%s is %q; use a duration such as 5s", key, part, text)
		}
		return manifest.Duration(d)
	}
	return &manifest.Probe{HTTP: p.HTTP, TCP: p.TCP, Port: uint16(p.Port), Timing: manifest.Health{
		Interval: duration("interval", p.Interval), Timeout: duration("timeout", p.Timeout),
		StartPeriod: duration("startPeriod", p.StartPeriod), StartInterval: duration("startInterval", p.StartInterval),
		Retries: p.Retries,
	}}
}

// CheckScrapeLabels reports the containers that ask to be scraped but cannot be discovered.
func (c *Converter) CheckScrapeLabels() {
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		for k := range s.Containers {
			if _, err := s.ScrapeTarget(k); err != nil {
				c.Report(manifest.Notice, "scrape-labels", s.Containers[k].Name, "labels",
					"Prometheus service discovery omits this service; %v", err)
			}
		}
	}
}
