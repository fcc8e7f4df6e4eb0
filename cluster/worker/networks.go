package worker

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// adoptNetworks takes over the networks that an earlier agent left. Unwanted ones are removed once they are empty.
func (w *Worker) adoptNetworks(ctx context.Context) error {
	have, err := w.cfg.Network.List(ctx)
	if err != nil {
		return err
	}
	for _, n := range have.Networks {
		w.networks[n.ID] = n
	}
	for _, e := range have.Endpoints {
		w.memoryOf(e.Task).Network = true
	}
	w.reach.Adopt(have)
	return nil
}

// ensureNetworks creates the networks of this node's tasks, and removes those that the log has deleted or changed.
func (w *Worker) ensureNetworks(ctx context.Context, view *state.View, assigned []converge.Assignment) {
	want := map[string]bool{}
	for _, a := range assigned {
		if a.Last.Released { // the subnet of a released run may go to another network
			continue
		}
		for _, at := range a.Spec.AddressedNetworks() {
			want[at.Network] = true
		}
	}
	// Remove first, because a new network may reuse the subnet of an old one. Removal fails while a task is attached,
	// and the next pass retries.
	var outdated []network.Network
	for id, have := range w.networks {
		e, _ := view.Networks.Get(id)
		n, placed := w.reach.BridgeOf(id, e.Value)
		if placed && n == have || !placed && want[id] {
			continue
		}
		if err := w.cfg.Network.RemoveNetwork(ctx, id); err != nil {
			w.log.Debug("failed to remove network", "network", id, "err", err)
			outdated = append(outdated, have)
			continue
		}
		delete(w.networks, id)
	}
	refused := map[string]error{}
	w.networkObstacles = map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(want)) {
		e, ok := view.Networks.Get(id)
		if !ok {
			continue
		}
		n, ok := w.reach.BridgeOf(id, e.Value)
		if !ok || w.networks[id] == n {
			continue
		}
		err := w.checkPeerOverlap(view, n)
		if err == nil {
			err = w.cfg.Network.EnsureNetwork(ctx, n)
		}
		if err != nil {
			refused[id] = err
			w.networkObstacles[id] = obstaclesOf(n, outdated)
			if was := w.networkErrors[id]; was == nil || was.Error() != err.Error() {
				w.log.Error("failed to create network", "network", id, "err", err)
			}
			continue
		}
		w.networks[id] = n
	}
	w.networkErrors = refused
}

// obstaclesOf returns the IDs of the outdated networks that must be removed before n can be created.
func obstaclesOf(n network.Network, outdated []network.Network) (ids []string) {
	for _, old := range outdated {
		if old.ID == n.ID || old.Subnet.Overlaps(n.Subnet) {
			ids = append(ids, old.ID)
		}
	}
	return ids
}

// withoutEarlyCreations postpones the tasks whose network could not be created, while another task may be leaving the
// network that is in the way. The end of that action starts the next pass.
func (w *Worker) withoutEarlyCreations(actions []converge.Action, assigned map[string]*converge.Assignment) []converge.Action {
	if len(w.networkObstacles) == 0 {
		return actions
	}
	isRemoved := map[string]bool{}
	for _, a := range actions {
		isRemoved[a.Task] = isRemoved[a.Task] || a.Verb == converge.Remove || a.Verb == converge.Reap
	}
	isBeingFreed := func(wanted manifest.Attachment) bool {
		obstacles := w.networkObstacles[wanted.Network]
		isObstacle := func(at manifest.Attachment) bool { return slices.Contains(obstacles, at.Network) }
		for id, m := range w.memory {
			mayDetach := len(obstacles) > 0 && m.Network && (m.Busy || isRemoved[id])
			// The networks of a task that is no longer assigned are unknown.
			if mayDetach && (assigned[id] == nil || slices.ContainsFunc(assigned[id].Spec.Networks, isObstacle)) {
				return true
			}
		}
		return false
	}
	return slices.DeleteFunc(slices.Clone(actions), func(a converge.Action) bool {
		attaches := a.Verb == converge.Attach || a.Verb == converge.Create
		return attaches && slices.ContainsFunc(assigned[a.Task].Spec.Networks, isBeingFreed)
	})
}

// markNodeLookups sets [converge.Assignment.KeepsNodeLookups], so that an upgrade takes no resolver from a running task.
func (w *Worker) markNodeLookups(assigned map[string]*converge.Assignment) {
	for _, c := range w.containers {
		isMain := func(a *converge.Assignment) bool { return a != nil && c.Name == a.Spec.Main().Name }
		if a := assigned[c.Task]; isMain(a) && c.Phase == converge.Running {
			a.KeepsNodeLookups = w.containersByID[c.ID].Labels[taskrun.LabelOwnLookups] == ""
		}
	}
}

// checkPeerOverlap rejects a network whose subnet contains another node's address. Its bridge would take the traffic to
// that node.
func (w *Worker) checkPeerOverlap(view *state.View, n network.Network) error {
	for id, e := range view.Nodes.All() {
		if addr, err := netip.ParseAddr(e.Value.Addr); err == nil && id != w.cfg.Node && n.Subnet.Contains(addr.Unmap()) {
			return fmt.Errorf("network %s: subnet %s contains the address %s of node %s; change it under ipam.config",
				n.ID, n.Subnet, addr, e.Value.Name)
		}
	}
	return nil
}

func (w *Worker) checkNetwork(ctx context.Context) {
	neighbors, err := w.cfg.Network.Prepare(ctx)
	if w.health.prepareErr = neighbors.Blocked; err != nil && ctx.Err() == nil {
		w.health.prepareErr = err.Error()
		w.log.Error("failed to check the node's network", "err", err)
	}
}

// checkBridges repairs the networks whose bridge was deleted or changed.
func (w *Worker) checkBridges(ctx context.Context) {
	for _, id := range slices.Sorted(maps.Keys(w.networks)) {
		if err := w.cfg.Network.EnsureNetwork(ctx, w.networks[id]); err != nil && ctx.Err() == nil {
			w.links.hasChanged.Store(true)
			w.log.Error("failed to repair a network", "network", id, "err", err)
		}
	}
}

// linkRepairer is an optional interface of a [Network].
type linkRepairer interface {
	RepairLinks(ctx context.Context, e network.Endpoint) (problem string, err error)
}

var _ linkRepairer = (*network.Manager)(nil)

// checkLinks repairs the links of running tasks, and records an event for each that was broken.
func (w *Worker) checkLinks(ctx context.Context, view *state.View) {
	repairer, ok := w.cfg.Network.(linkRepairer)
	if !ok {
		return
	}
	for _, a := range w.assignments(view) {
		m := w.memory[a.ID]
		if m != nil && m.Busy {
			w.links.hasChanged.Store(true) // for the next check
		}
		if m == nil || m.Busy || a.Desired != state.DesiredRun || !w.lastReports[a.ID].Running() || a.Spec.NetworkMode != "" {
			continue
		}
		j := taskrun.Job{Host: &w.host, Task: a}
		e, err := j.Endpoint()
		problem := ""
		if err == nil {
			problem, err = repairer.RepairLinks(ctx, e)
		}
		if err != nil && ctx.Err() == nil {
			w.links.hasChanged.Store(true)
			w.log.Error("failed to check the links of a task", "task", a.ID, "err", err)
		}
		if problem != "" && err == nil {
			w.pendingEvents = append(w.pendingEvents, state.Event{
				Kind: converge.EventHeal, Stack: a.Stack, Service: a.Service, Task: a.ID, Revision: a.Revision,
				Reason: state.Reason{ID: catalog.DriftMissing, Message: "corrected: " + problem},
			})
		}
	}
}

// watchFirewall signals that another program changed the firewall. It coalesces changes, because programs write their
// rules in many steps. Without it, the next periodic check finds the change.
func (w *Worker) watchFirewall(ctx context.Context, changed periodic.Signal) {
	const pause = 500 * time.Millisecond
	notified := periodic.NewSignal()
	go func() {
		defer close(notified)
		if err := w.cfg.Network.Watch(ctx, notified.Set); err != nil {
			w.log.Warn("failed to watch the firewall; falling back to periodic checks", "err", err)
		}
	}()
	for range notified {
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
		changed.Set()
	}
}
