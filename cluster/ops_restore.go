package cluster

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
)

// restoreWait is how long an operation waits for a restored cluster to resume by itself.
const restoreWait = 15 * time.Second

// awaitRestore fails if the cluster stays paused after a restore and the operation cannot run yet.
func (n *Node) awaitRestore(ctx context.Context, kind api.OperationKind) error {
	if kind.Has(api.RunsWhilePaused) {
		return nil
	}
	deadline := time.NewTimer(restoreWait)
	defer deadline.Stop()
	for {
		v := n.View()
		why, paused := recovery.Pending(v)
		if !paused {
			return nil
		}
		select {
		case <-n.Changed(v.Index):
		case <-deadline.C:
			return api.Deniedf(why.ID, "%s", why.Message)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// approveRestore resumes a restored cluster whose latest state could not be confirmed.
func (n *Node) approveRestore(ctx context.Context, op api.Operation) (api.Result, error) {
	var l *leader
	if err := n.runInLeaderLoop(ctx, func(current *leader) error { l = current; return nil }); err != nil {
		return api.Result{}, err
	}
	return l.restore.Approve(ctx, op)
}
