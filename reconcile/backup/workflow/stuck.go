package workflow

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

const (
	// StuckTime is how long an operation may hold services without progress.
	StuckTime = 40 * time.Second
	// QuietLoadTime is how long a database may work on a dump after it has read it.
	QuietLoadTime = 10 * time.Minute
)

// Cancel records the request to end the operation, and describes it. With force, a failed restore is not reverted.
func Cancel(v *state.View, op *volumes.Operation, now plan.Now, actor string, force bool) (summary string, err error) {
	summary = "canceled the " + op.Summary(v)
	switch {
	case op.IsApplyingRetention():
		summary = "canceled the retention after the " + op.Summary(v) + "; the snapshot is kept"
	case op.IsDecided():
		return "", refuse.Conflictf("operation %s is %s and can no longer be canceled", op.ID, op.Phase)
	case op.IsUndoing() && !force:
		return "", refuse.Conflictf("operation %s has failed, and is putting the previous data back; pass --force to start "+
			"the services on the files as they are, which may be half restored", op.ID)
	case op.IsUndoing():
		op.IsAbandoned = true
		return "gave up the " + op.Summary(v) + "; `gitopsctl volume copies " + op.Stack + "` lists the previous data", nil
	case op.Phase == volumes.RollingBack && now.Log.Sub(op.Since) < StuckTime: // its commit may be under way
		return "", refuse.Conflictf("operation %s is %s and can no longer be canceled", op.ID, op.Phase)
	}
	op.Abort = "canceled by " + actor
	return summary, nil
}

// endIfAbandoned reports whether it has decided an operation that an operator has given up.
func endIfAbandoned(op *volumes.Operation) bool {
	if !op.IsAbandoned || !op.IsUndoing() {
		return false
	}
	op.Error += "; the files may be half restored, and `gitopsctl volume recover " + op.ID + "` brings back the previous ones"
	op.Phase = volumes.Cleaning
	return true
}
