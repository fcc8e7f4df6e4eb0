package workflow

import (
	"cmp"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file raises the alarm for an operation that keeps services stopped and does not advance, and ends it on request.

const (
	// stuckTime is how long an operation may hold services without progress.
	stuckTime = 40 * time.Second
	// A database may work on a dump for quietLoadTime after it has read it.
	quietLoadTime = 10 * time.Minute
)

// isHolding reports whether the operation keeps services from running.
func (op *Operation) isHolding() bool {
	return !op.HeldAt.IsZero() && !op.IsDecided() && op.Phase != Uploading
}

// findBlockage says why an operation that holds services does not advance, or returns "".
func (op *Operation) findBlockage(v *state.View, now time.Time) string {
	advanced := op.Since
	cause := ""
	for _, node := range op.pending(v) {
		e, _ := Reports.OnNode(node).Get(v, op.ID)
		switch r := e.Value; {
		case r.Phase != op.Phase:
		case r.Error != "":
			return "on " + nodeName(v, node) + ": " + r.Error
		case r.Waiting != "":
			cause = r.Waiting
		case e.At.After(advanced):
			advanced = e.At
		}
	}
	limit := stuckTime
	if op.Phase == Stopping || op.Phase == Aborting {
		var grace time.Duration
		for _, t := range runningTasks(v, op) {
			grace = max(grace, v.ServiceSpec(t.Spec).StopGrace.Std())
			cause = t.ID + " has not stopped"
		}
		limit += grace
	}
	if op.Phase == Loading && cause == "" {
		if cause = op.findFailingLoader(v); cause == "" {
			limit = quietLoadTime
		}
	}
	if now.Sub(advanced) < limit {
		return ""
	}
	return cmp.Or(cause, "it makes no progress in the phase "+string(op.Phase))
}

// findFailingLoader describes a task that is to load a dump and has failed, or returns "".
func (op *Operation) findFailingLoader(v *state.View) string {
	loading := loadingServices(v, op)
	for id, e := range v.Tasks.Below(op.Stack + "/") {
		r, _ := v.Reports.Get(id)
		hasFailed := r.Value.Failures > 0 || r.Value.Retry
		if loading[e.Value.Key()] && e.Value.Desired == state.DesiredRun && hasFailed && !r.Value.Ready() {
			return id + " does not start"
		}
	}
	return ""
}

func stuckNotices(v *state.View, now plan.Now) (notices []api.Notice) {
	for id, e := range Operations.All(v) {
		op := &e.Value
		if !op.isHolding() || len(op.strandedOn(v)) > 0 {
			continue
		}
		cause := op.findBlockage(v, now.Log)
		if cause == "" {
			continue
		}
		message := fmt.Sprintf("the %s keeps services stopped: %s", op.Summary(v), cause)
		action := "run `gitopsctl volume cancel " + id + "` to start them on the data that they had"
		if op.isUndoing() {
			message = fmt.Sprintf("the %s failed, and services stay stopped until the previous data is back: %s", op.Summary(v), cause)
			action = "fix that, and it continues by itself; or run `gitopsctl volume cancel " + id +
				" --force` to start them on the files as they are, which may be half restored"
		}
		notices = append(notices, api.Notice{
			Stack: op.Stack, Reason: state.Reason{ID: catalog.VolumeHolding, Message: message}, Severity: api.SeverityCritical, Action: action,
		})
	}
	return notices
}

// Cancel records the request to end the operation, and describes it. With force, a failed restore is not reverted.
func (op *Operation) Cancel(v *state.View, now plan.Now, actor string, force bool) (summary string, err error) {
	summary = "canceled the " + op.Summary(v)
	switch {
	case op.IsApplyingRetention():
		summary = "canceled the retention after the " + op.Summary(v) + "; the snapshot is kept"
	case op.IsDecided():
		return "", api.Conflictf("operation %s is %s and can no longer be canceled", op.ID, op.Phase)
	case op.isUndoing() && !force:
		return "", api.Conflictf("operation %s has failed, and is putting the previous data back; pass --force to start "+
			"the services on the files as they are, which may be half restored", op.ID)
	case op.isUndoing():
		op.IsAbandoned = true
		return "gave up the " + op.Summary(v) + "; `gitopsctl volume copies " + op.Stack + "` lists the previous data", nil
	case op.Phase == RollingBack && now.Log.Sub(op.Since) < stuckTime: // its commit may be under way
		return "", api.Conflictf("operation %s is %s and can no longer be canceled", op.ID, op.Phase)
	}
	op.Abort = "canceled by " + actor
	return summary, nil
}

// endIfAbandoned reports whether it has decided an operation that an operator has given up.
func (op *Operation) endIfAbandoned() bool {
	if !op.IsAbandoned || !op.isUndoing() {
		return false
	}
	op.Error += "; the files may be half restored, and `gitopsctl volume recover " + op.ID + "` brings back the previous ones"
	op.Phase = Cleaning
	return true
}
