// Package jobs decides the runs of scheduled services, and reads the runs of all jobs. A job without a schedule is
// rolled out like a service, by package reconcile.
package jobs

import (
	"cmp"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons that jobs and schedules give.
const (
	ReasonTick        = "job.tick"
	ReasonScheduled   = "job.scheduled"
	ReasonReplacedRun = "job.replaced"
	ReasonHistory     = "job.history"
)

// LatestRuns maps each slot of a one-time job to its newest task generation.
type LatestRuns map[int]int

// LatestRunsOf returns the latest run of a one-time job, or nil for any other service.
func LatestRunsOf(v *state.View, key string, target *manifest.Service) LatestRuns {
	if !target.Job() || target.Schedule != nil {
		return nil
	}
	newest := LatestRuns{}
	for _, t := range v.TasksOf(key) {
		if t.Value.Desired != state.DesiredStop {
			newest[t.Value.Slot] = max(newest[t.Value.Slot], t.Value.Gen)
		}
	}
	return newest
}

// IsEarlier reports whether a task is only retained as the history of an earlier run.
func (l LatestRuns) IsEarlier(t state.Task, r state.Report) bool {
	return t.Gen < l[t.Slot] && t.Desired != state.DesiredStop && r.HasFinished() && !t.Ended.IsZero()
}

// CheckDeadline returns a reason if a task has exceeded the job's deadline, counted from when it
// was told to run. Until then it adds a wake time to p.
func CheckDeadline(p *plan.Plan, t *state.Task, spec *manifest.Service, now plan.Now) state.Reason {
	limit := spec.JobLimit.Deadline
	if limit == 0 || t.Desired != state.DesiredRun || t.End.ID != "" {
		return state.Reason{}
	}
	if end := t.Made.Add(limit.Std()); now.Log.Before(end) {
		p.WakeAt(t.Stack, end)
		return state.Reason{}
	}
	return plan.Reasonf(catalog.JobDeadline, "exceeded its deadline of %s", limit)
}

// HasRunFailed reports whether a run failed. Being replaced by the next run is not a failure.
func HasRunFailed(t state.Task, r state.Report) bool {
	return r.Phase == state.PhaseFailed && t.End.ID != ReasonReplacedRun
}

// KeptFailure returns the ID of the newest run that has failed within a week, or "". It stays beyond the history limit.
func KeptFailure(v *state.View, runs []rollout.Task, now time.Time) string {
	const keepFailure = 7 * 24 * time.Hour
	var newest state.Task
	for i := range runs {
		t := &runs[i]
		if r, _ := v.Reports.Get(t.ID); HasRunFailed(t.Task, r.Value) && now.Sub(r.At) < keepFailure && t.Gen > newest.Gen {
			newest = t.Task
		}
	}
	return newest.ID
}

// RunFailureReason explains a failed run.
func RunFailureReason(r state.Report) state.Reason {
	if r.Reason.ID == catalog.JobMissed {
		return r.Reason
	}
	return state.Reason{
		ID:      catalog.JobFailed,
		Message: "run failed: " + cmp.Or(r.Reason.Message, fmt.Sprintf("exited with code %d", r.ExitCode)),
		Next:    r.Reason.Next,
	}
}
