// Package monitor reports the resource usage of containers through the API and as Prometheus
// metrics, and lists scrape targets for Prometheus. It reads on request and never polls.
package monitor

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// listenerRecords holds the address of a node's metrics listener, if it has one.
const (
	listenerRecords = state.Records[string]("metrics")
	listenerName    = "listener"
)

func init() { state.Declare(listenerRecords) }

const announceRetry = 2 * time.Second

type monitor struct {
	feature.Host
	listener string
}

// New returns the feature. listener is the address of this node's metrics listener, or "".
func New(host feature.Host, listener string) feature.Feature {
	m := &monitor{host, listener}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("metrics-listener", m.announceListener)},
		Routes:      []api.Route{api.GetStats.Handle(m.serveStats)},
		Metrics:     m.emitMetrics,
	}
}

// announceListener returns once the node's record matches its flags.
func (m *monitor) announceListener(ctx context.Context, _ control.State) error {
	records := listenerRecords.OnNode(m.ID)
	var stored state.Entry[string]
	canFinish := func(v *state.View) bool {
		stored, _ = records.Get(v, listenerName)
		return stored.Value == m.listener || v.Nodes.Has(m.ID)
	}
	for ctx.Err() == nil && control.Until(ctx, m, canFinish) && stored.Value != m.listener {
		change := records.Put(listenerName, stored.Version, m.listener)
		if m.listener == "" {
			change = records.Delete(listenerName, stored.Version)
		}
		_, err := m.Propose(ctx, state.Command{Actor: "node/" + m.ID, Items: []state.Item{{change}}})
		if err == nil {
			break
		}
		m.Logger.Debug("failed to announce the metrics listener; retrying", "err", err)
		ctxtime.Sleep(ctx, announceRetry)
	}
	return nil
}
