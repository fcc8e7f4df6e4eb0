package probation

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ExcuseExit is like [Excuse] for a new image that has exited once with 0, as some do after a migration to be restarted.
// A program that forks into the background exits again, which fails its update.
func ExcuseExit(v *state.View, t *rollout.Task, svc *state.Service, target *manifest.Service, now time.Time) time.Time {
	r := &t.Report
	hasExited := r.Ended.ID == catalog.TaskExited && r.Failures == 0 && !r.HasEnded()
	isRestarted := target.Restart.Condition == manifest.RestartAny && !target.Job() && !target.IsPod()
	if !hasExited || !isRestarted || svc.Step == state.StepDone || !migration.HasNewImage(v, t.Task, svc) {
		return time.Time{}
	}
	exits := r.Attempt - 1
	if r.Reason.ID == catalog.TaskExited { // the next attempt has not begun
		exits++
	}
	if exits <= 1 {
		return awaitSteady(t, target, now)
	}
	if isMonitored := t.Since.Before(t.Done.Add(2 * target.Update.Monitor.Std())); isMonitored { // once for each attempt
		r.Failures = 1
	}
	return time.Time{}
}
