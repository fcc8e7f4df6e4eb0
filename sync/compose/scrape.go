package compose

import "github.com/gitopsd/gitopsd/sync/manifest"

// checkScrapeLabels reports the containers that ask to be scraped but cannot be discovered.
func (c *converter) checkScrapeLabels() {
	for i := range c.out.Services {
		s := &c.out.Services[i]
		for k := range s.Containers {
			if _, err := s.ScrapeTarget(k); err != nil {
				c.say(manifest.Notice, "scrape-labels", s.Containers[k].Name, "labels",
					"Prometheus service discovery omits this service; %v", err)
			}
		}
	}
}
