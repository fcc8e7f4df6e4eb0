package failover

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

// This file keeps a failover from silently undoing a job. A job can write over the network, so every job of a stack
// that uses the data counts. None runs again by itself, because its other effects would be repeated too.

// stacksOf returns the sorted stacks whose services use the data.
func stacksOf(v *state.View, s *volumes.Standby) []string {
	return state.Keys(workflow.HoldsOf(v, s.Volumes, s.Stack))
}

// jobRuns returns the tasks of the jobs without a schedule in the stacks.
func jobRuns(v *state.View, stacks []string) (runs []state.Task) {
	for _, stack := range stacks {
		for _, e := range v.Tasks.Below(stack + "/") {
			spec := v.Specs.Ref(e.Value.Spec)
			if spec != nil && spec.Value.Service.Job() && spec.Value.Service.Schedule == nil {
				runs = append(runs, e.Value)
			}
		}
	}
	return runs
}

// LastChange returns the log time at which a job or a rollout last ended in a stack that uses the data, or at
// which the copy became unwanted. A copy from before that time needs a pass at once.
func LastChange(v *state.View, s *volumes.Standby) time.Time {
	stacks, ends := stacksOf(v, s), []time.Time{s.Unwanted}
	for _, stack := range stacks {
		e, _ := v.Stacks.Get(stack)
		ends = append(ends, e.Value.Outcome.Ended)
	}
	for _, t := range jobRuns(v, stacks) {
		ends = append(ends, t.Ended)
	}
	return slices.MaxFunc(ends, time.Time.Compare)
}

// UndoneRuns returns one task of each job whose last run may have written something that the copy lacks.
func UndoneRuns(v *state.View, s *volumes.Standby) (runs []state.Task) {
	e, _ := volumes.StandbyReports.OnNode(s.To).Get(v, s.ID)
	began := e.Value.Copy.Began
	if began.IsZero() { // an older version made the copy
		began = e.At.Add(-e.Value.Age)
	}
	for _, t := range jobRuns(v, stacksOf(v, s)) {
		r, _ := v.Reports.Get(t.ID)
		svc, _ := v.Services.Get(t.Key())
		isLatest := t.Desired != state.DesiredStop &&
			volumes.UndoneJob{Spec: t.Spec, Restart: t.Restart}.IsLatestRun(v, t.Key()) && !svc.Value.Removing
		endedLater := r.Value.Phase == state.PhaseComplete && (t.Ended.IsZero() || t.Ended.After(began))
		continues := r.Value.Running() && t.Node != s.From() // on From it starts over
		isListed := slices.ContainsFunc(runs, func(o state.Task) bool { return o.Key() == t.Key() })
		if isLatest && (endedLater || continues) && !isListed {
			runs = append(runs, t)
		}
	}
	return runs
}

// DescribeRuns names the jobs of some tasks, with their revisions.
func DescribeRuns(runs []state.Task) (names []string) {
	for _, t := range runs {
		names = append(names, fmt.Sprintf("%s (revision %s)", t.Key(), t.Revision))
	}
	return names
}

// markUndone returns the changes that keep the jobs Degraded until they run again.
func markUndone(v *state.View, s *volumes.Standby, runs []state.Task) (item state.Item) {
	for _, t := range runs {
		message := fmt.Sprintf("the failover of %s may have undone its run for revision %s, which had not ended when the "+
			"copy was made", s.Name(), t.Revision)
		why := state.Reason{ID: catalog.JobUndone, Message: message}.
			Advise("run `gitopsctl job run %s`, or `gitopsctl standby dismiss %[1]s` if nothing is missing", t.Key())
		item = append(item, volumes.UndoneJobs.Set(t.Key(), volumes.UndoneJob{
			Spec: t.Spec, Restart: t.Restart, Reason: why,
		}))
	}
	return item
}

// RequestDismiss returns the change that accepts the last run of a job after a failover, and a message for the user.
func RequestDismiss(v *state.View, job string) (change state.Change, message string, err error) {
	e, ok := volumes.UndoneJobs.Get(v, job)
	if !ok {
		return change, "", refuse.Conflictf("no failover has undone a job named %s; see `gitopsctl status`", job)
	}
	return volumes.UndoneJobs.Delete(job, e.Version), "the last run of " + job + " counts as complete", nil
}

// collectUndone deletes the marks of the jobs that have run again or are gone.
func (p *planner) collectUndone() {
	for key, e := range volumes.UndoneJobs.All(p.v) {
		if !e.Value.IsLatestRun(p.v, key) {
			p.items = append(p.items, state.Item{volumes.UndoneJobs.Delete(key, e.Version)})
		}
	}
}
