package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// newWorker connects a worker to the cluster.
func (n *Node) newWorker(w worker.Config) *worker.Worker {
	w.Log, w.OpenSecret, w.Content, w.Behind = workerLog{n}, n.secrets.Open, n.files, n.reviewer.CheckMountTarget
	w.CheckMount = n.reviewer.CheckNodeMount
	if n.cfg.Blobs != nil {
		w.Originals = n.cfg.Blobs
	}
	if n.cfg.Leases != nil {
		w.Leases = n.cfg.Leases
	}
	connected := worker.New(w)
	if n.cfg.Blobs != nil {
		n.cfg.Blobs.TrackUse(connected.MountedContent)
	}
	return connected
}

// workerLog implements the Log of [worker.Config].
type workerLog struct{ *Node }

var (
	_ worker.Replica       = workerLog{}
	_ reach.Gossip         = workerLog{}
	_ taskrun.StackContent = (*transfer.Files)(nil)
)

// Settled reports whether the replica has caught up. A standalone node has as soon as it is the
// leader.
func (w workerLog) Settled() bool {
	if _, isLeader := w.cfg.Store.Leading(); isLeader && w.cfg.Member == nil {
		w.member.MarkCaughtUp()
	}
	return w.member.IsCaughtUp()
}

// SyncView makes the current view survive a power cut.
func (w workerLog) SyncView() error { return w.cfg.Store.SyncApplied() }

// nodeEventOffset separates the keys of node events from those of plan events.
const nodeEventOffset = 5000

// Report proposes the worker's observations. It first waits for registration, because reports that
// precede the record of a reboot count as outdated.
func (w workerLog) Report(ctx context.Context, items []state.Item, events []state.Event) error {
	if !w.Settled() {
		select {
		case <-w.member.CaughtUp():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	now := w.now()
	for i, e := range events {
		e.Time = now.Wall.UTC()
		items = append(items, state.Item{state.Set(state.EventKey(now.Log, nodeEventOffset+i), e)})
	}
	_, err := w.propose(ctx, state.Command{Actor: "node/" + w.cfg.ID, Items: items})
	return err
}
