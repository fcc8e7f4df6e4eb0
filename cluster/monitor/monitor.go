// Package monitor reports the resource usage of containers through the API and as Prometheus
// metrics, and lists scrape targets for Prometheus. It reads on request and never polls.
package monitor

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
)

type monitor struct{ feature.Host }

// New returns the feature.
func New(host feature.Host) feature.Feature {
	m := &monitor{host}
	return feature.Feature{Routes: []api.Route{api.GetStats.Handle(m.serveStats)}}
}
