package taskrun

import (
	"context"
	"net/netip"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// A task is drained after this long without a new connection. Other nodes learn of its removal later.
	quietOnOneNode = 50 * time.Millisecond
	quietInCluster = 500 * time.Millisecond
	// dnsCacheTime covers the TTL of one second, which nginx may stretch to two.
	dnsCacheTime = 2100 * time.Millisecond
	// maxArrivalDrain bounds the wait while new connections still arrive, as from a node whose agent
	// is restarting. Connections that merely stay open get drainMax.
	maxArrivalDrain = 10 * time.Second
)

// drainBalanced waits until the task's traffic has moved to the other tasks of its service. It
// returns false at once if no other task is ready, because waiting would only prolong the outage.
func (j *Job) drainBalanced(ctx context.Context) bool {
	balancer, ok := j.cfg.Network.(reach.Balancer)
	if !ok || len(j.Action.Containers) == 0 || len(j.Task.Addrs) == 0 {
		return false
	}
	view := j.cfg.Log.View()
	service := endpoints.Find(view, endpoints.Observer{}, j.Task.Key())
	hasSuccessor := len(endpoints.Ready(service.Tasks)) > 0 || reach.HasReadyFrontend(view, &j.Task.Spec)
	if !hasSuccessor || j.Task.Spec.Job() {
		return false
	}
	quiet, minWait := quietOnOneNode, time.Duration(0)
	if view.Nodes.Len() > 1 {
		quiet = quietInCluster
	}
	for id := range j.Task.Addrs {
		if service.VIPs[id] == "" && hasOtherService(view, id, &j.Task.Task) {
			minWait = dnsCacheTime
		}
	}
	ctx, cancel := context.WithTimeout(ctx, min(maxArrivalDrain, j.Task.Spec.StopGrace.Std()))
	defer cancel()
	if err := j.awaitQuiet(ctx, balancer, j.addresses(), quiet, minWait); err != nil && ctx.Err() == nil {
		j.log.Warn("failed to list connections; stopping the task without draining", "task", j.Task.ID, "err", err)
	}
	return true
}

// hasOtherService reports whether a network has a task of another service, and so a possible DNS client.
func hasOtherService(view *state.View, id string, task *state.Task) bool {
	for _, t := range view.Tasks.All() {
		if t.Value.Addrs[id] != "" && t.Value.Key() != task.Key() {
			return true
		}
	}
	return false
}

// awaitQuiet returns when no flow is busy and none has arrived for the quiet time, but not before minWait.
func (j *Job) awaitQuiet(ctx context.Context, b reach.Balancer, addrs []netip.Addr, quiet, minWait time.Duration) error {
	start := time.Now()
	seen := map[netip.AddrPort]bool{}
	for busy := true; ; busy = false {
		flows, err := b.Flows(ctx, addrs...)
		if err != nil {
			return err
		}
		for _, f := range flows {
			busy = busy || !seen[f.Client]
			seen[f.Client] = true
		}
		waited := time.Since(start)
		open := waited < drainMax && j.hasBusyFlow(flows, idleWhileServed)
		if !busy && !open && waited >= minWait {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(max(quiet, min(waited, drainMaxPoll))): // listing flows is costly, so back off
		}
	}
}
