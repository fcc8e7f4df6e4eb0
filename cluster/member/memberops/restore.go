package memberops

import (
	"cmp"
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// restoreWait is how long an operation waits for a restored cluster to resume by itself.
const restoreWait = 15 * time.Second

// AwaitRestore fails if the cluster stays paused after a restore and the operation cannot run yet.
func AwaitRestore(ctx context.Context, s control.State, kind api.OperationKind) error {
	var why state.Reason
	hasResumed := func(v *state.View) bool {
		var isPaused bool
		why, isPaused = recovery.Pending(v)
		return !isPaused
	}
	wait, cancel := context.WithTimeout(ctx, restoreWait)
	defer cancel()
	if kind.Has(api.RunsWhilePaused) || control.Until(wait, s, hasResumed) {
		return nil
	}
	return cmp.Or(ctx.Err(), error(api.Deniedf(why.ID, "%s", why.Message)))
}

// approveRestore resumes a restored cluster whose latest state could not be confirmed.
func (c commands) approveRestore(ctx context.Context, r feature.Request) (api.Result, error) {
	return c.Resumer(r.Leader).Approve(ctx, r.Operation)
}
