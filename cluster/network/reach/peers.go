package reach

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the nodes that traffic should avoid.

const (
	peerCheckInterval = time.Second
	// probeInterval applies while all peers answer. Otherwise they are probed at every check.
	probeInterval = 5 * time.Second
	// unreachableAfter exceeds the time that a new peer needs to start its tunnel.
	unreachableAfter = 12 * time.Second
)

// UnreachablePeers returns the IDs of the live nodes that do not answer through the overlay, sorted.
// It may be called from any goroutine.
func (m *Manager) UnreachablePeers(view *state.View) []string {
	if ids := m.unreachable.Load(); ids != nil {
		return slices.Clone(*ids)
	}
	self, _ := view.Nodes.Get(m.cfg.Node) // a restart does not clear a fault
	return slices.Clone(self.Value.Unreachable)
}

// Gossip is the optional part of a node's log that lists the nodes that are lost while there is no leader.
type Gossip interface {
	Silent() []string
}

// WatchPeers finds the nodes to avoid, until ctx ends: those that fail overlay probes, and those that gossip has lost
// while there is no leader to declare them gone. It has its own goroutine; post runs a function in the worker's loop.
func (m *Manager) WatchPeers(ctx context.Context, log periodic.Log, post func(context.Context, func())) {
	balancer, canProbe := m.cfg.Network.(Balancer)
	gossip, hasGossip := log.(Gossip)
	failures := probeFailures{}
	for _, id := range m.UnreachablePeers(log.View()) {
		failures[id] = time.Time{}
	}
	var avoided []string
	var probed time.Time
	work := periodic.Work{
		Name: "peers", Log: log, WakesOn: periodic.Tables("nodes"), Delay: peerCheckInterval, Pause: peerCheckInterval / 2,
	}
	_ = work.Run(ctx, func(ctx context.Context, view *state.View) (interval time.Duration, _ error) { // no pass fails
		var silent []string
		if hasGossip {
			silent = gossip.Silent()
		}
		if canProbe && (len(failures) > 0 || time.Since(probed) >= probeInterval-peerCheckInterval/2) {
			probed = time.Now()
			failed, err := balancer.ProbePeers(ctx)
			if ctx.Err() != nil {
				return 0, nil
			}
			if err != nil {
				m.cfg.Logger.Warn("failed to apply the path MTU to the overlay", "err", err)
			}
			// The overlay is not at fault for a silent peer, and the report would arrive only after its return.
			failed = slices.DeleteFunc(slices.Clone(failed), func(id string) bool { return slices.Contains(silent, id) })
			unreachable := failures.record(log.View(), failed, probed)
			m.unreachable.Store(&unreachable)
		}
		avoid := append(m.UnreachablePeers(log.View()), silent...)
		if slices.Sort(avoid); !slices.Equal(avoid, avoided) {
			avoided = avoid
			post(ctx, func() { m.avoid = avoid })
		}
		if view.Nodes.Len() > 1 || len(avoided)+len(failures) > 0 {
			interval = peerCheckInterval
		}
		return interval, nil
	})
}

// probeFailures maps each failing peer to the time of its first consecutive failure.
type probeFailures map[string]time.Time

// record adds a round of probes and returns the peers that have failed for too long, sorted.
func (f probeFailures) record(view *state.View, failed []string, now time.Time) (unreachable []string) {
	for _, id := range failed {
		if _, ok := f[id]; !ok {
			f[id] = now
		}
	}
	for _, id := range state.Keys(f) {
		n, _ := view.Nodes.Get(id)
		shouldAnswer := n.Value.Format >= state.ReachabilityFormat && n.Value.Gone == nil && !n.Value.Joining()
		if !shouldAnswer || !slices.Contains(failed, id) {
			delete(f, id)
		} else if now.Sub(f[id]) >= unreachableAfter {
			unreachable = append(unreachable, id)
		}
	}
	return unreachable
}
