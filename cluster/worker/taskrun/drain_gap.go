package taskrun

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file stops a task quickly while new connections wait for its successor, and although a proxy keeps others open.

const (
	gapPoll = 20 * time.Millisecond
	// pauseSearch is how long the drain looks for a moment without any request, before it settles for the first ones.
	pauseSearch = 500 * time.Millisecond
	// proxyPatience is how long after the stop signal a server has to close a proxy's idle connections itself.
	proxyPatience = 500 * time.Millisecond
)

// drainForSuccessor waits for the requests in progress, if clients wait for the task's successor. Otherwise it returns
// false at once. Kept connections bring further requests until the task stops, so it does not wait for quiet.
func (j *Job) drainForSuccessor(ctx context.Context) bool {
	finder, ok := j.cfg.Network.(idleFinder)
	if !ok || len(j.Action.Containers) == 0 || j.View == nil {
		return false
	}
	svc, _ := j.View.Services.Get(j.Task.Key())
	if gap := &svc.Value.Gap; !gap.Waits || !gap.HasBegun(j.View, j.Task.Key()) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, min(drainMax, j.Task.Spec.StopGrace.Std()))
	defer cancel()
	pause := gapPoll
	if j.View.Nodes.Len() > 1 { // the others learn of the stop later
		pause = quietInCluster
	}
	answered := map[netip.AddrPort]bool{}
	isBusy := func(f network.Flow) bool { return f.Open && !answered[f.Client] }
	for began := time.Now(); ctxtime.Sleep(ctx, pause); pause = max(gapPoll, time.Since(began)/10) {
		if time.Since(began) < pauseSearch {
			clear(answered)
		}
		flows, _ := finder.Flows(ctx, j.addresses()...) // nothing waits for what cannot be listed
		latest, _ := finder.AnsweredClients(j.Task.ID)  // without an answer, each gets its time
		if maps.Copy(answered, latest); !slices.ContainsFunc(flows, isBusy) {
			break
		}
	}
	return true
}

// resetIdleProxies ends the idle connections of proxies to a stopping task, until stop is called. Apache waits for them
// until its keep-alive time is over, and gunicorn waits for an unused one until it is killed. It pauses while the task serves.
func (j *Job) resetIdleProxies(ctx context.Context, isServing *atomic.Bool) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	finder, ok := j.cfg.Network.(idleFinder)
	if !ok || j.View == nil || len(j.Task.Addrs) == 0 {
		return stop
	}
	go func() {
		if !ctxtime.Sleep(ctx, proxyPatience) {
			return
		}
		for proxies := j.proxyAddresses(); len(proxies) > 0 && ctx.Err() == nil; ctxtime.Sleep(ctx, idleWhileDown) {
			if isServing.Load() {
				continue
			}
			if err := finder.ResetIdle(j.Task.ID, proxies, idleWhileDown); err != nil {
				j.log.Debug("failed to reset idle connections", "task", j.Task.ID, "err", err)
			}
		}
	}()
	return stop
}

// proxyAddresses returns the addresses from which Traefik and Caddy reach the task.
func (j *Job) proxyAddresses() (addrs []netip.Addr) {
	for _, e := range j.View.Tasks.All() {
		spec := j.View.ServiceSpec(e.Value.Spec)
		if !discovery.IsProxy(spec) || e.Value.ID == j.Task.ID {
			continue
		}
		for _, id := range state.Keys(j.Task.Addrs) {
			if addr, err := netip.ParseAddr(e.Value.Addrs[id]); err == nil {
				addrs = append(addrs, addr)
			} else if spec.NetworkMode == "host" && e.Value.Node == j.Task.Node {
				addrs = append(addrs, j.Nets[id].Gateway)
			}
		}
	}
	return addrs
}
