package worker

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file connects the loop to package reach.

// makeReachable updates the network, and returns when to do so again, or zero.
func (w *Worker) makeReachable(ctx context.Context, view *state.View, assigned []converge.Assignment) time.Time {
	renewed, wake := w.renewedPorts(assigned, time.Now())
	result := w.reach.Update(ctx, reach.Pass{
		View: view, Assigned: assigned, Networks: w.networks, Reports: w.lastReports, IsBehind: w.isBehind,
		IPv6Ports: w.ipv6Ports(assigned), RenewedPorts: renewed,
	})
	w.pendingEvents = append(w.pendingEvents, result.Events...)
	w.reportUnpublished(result.Unpublished, assigned)
	w.updateHostNames(assigned, result.HostNames)
	return earliest(result.Wake, wake)
}

// reportUnpublished adds to the reports of running tasks which of their host ports leads somewhere else.
func (w *Worker) reportUnpublished(problems map[string]string, assigned []converge.Assignment) {
	for i := range assigned {
		a := &assigned[i]
		report, ok := w.lastReports[a.ID]
		if !ok {
			continue
		}
		report.Unpublished = state.Reason{}
		if problem := problems[a.Key()]; problem != "" && report.Running() {
			report.Unpublished = state.Reason{ID: catalog.PortTaken, Message: problem}
		}
		w.lastReports[a.ID] = report
	}
}

// SetProxy redirects the destinations to the proxy, and returns after the next network update.
func (w *Worker) SetProxy(ctx context.Context, p reach.Proxy) error {
	applied := make(chan struct{})
	w.post(ctx, func() { w.reach.SetProxy(p, applied) })
	select {
	case <-applied:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// UnreachablePeers returns the IDs of the live nodes that do not answer through the overlay, sorted.
// It may be called from any goroutine.
func (w *Worker) UnreachablePeers() []string { return w.reach.UnreachablePeers(w.cfg.Log.View()) }
