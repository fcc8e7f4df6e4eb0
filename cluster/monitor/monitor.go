// Package monitor reports the resource usage of containers through the API and as Prometheus
// metrics, and lists scrape targets for Prometheus. It reads on request and never polls.
package monitor

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	for {
		view := m.View()
		stored, _ := records.Get(view, listenerName)
		if stored.Value == m.listener {
			return nil
		}
		changed, retry := m.Changed(view.Index), (<-chan time.Time)(nil)
		if view.Format >= state.RecordsFormat && view.Nodes.Ref(m.ID) != nil {
			change := records.Put(listenerName, stored.Version, m.listener)
			if m.listener == "" {
				change = records.Delete(listenerName, stored.Version)
			}
			_, err := m.Propose(ctx, state.Command{Actor: "node/" + m.ID, Items: []state.Item{{change}}})
			if err == nil {
				return nil
			}
			m.Logger.Debug("failed to announce the metrics listener; retrying", "err", err)
			changed, retry = nil, time.After(announceRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
	}
}
