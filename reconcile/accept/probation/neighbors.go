package probation

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a crash from failing an update while the same commit has taken a server down, or adds one. Many
// programs exit if their database is away, and rely on their restart policy.

const (
	// neighborLimit is how long after its creation a task may crash for that reason.
	neighborLimit = time.Minute
	// CallerDelay is how long a server that listens may stay away from its callers while it is checked. One that still
	// fails its check may need the task that crashes.
	CallerDelay = 10 * time.Second
)

// Tolerate updates [state.Probation.Tolerated]. It returns when to look again, or zero, and whether the tasks of other
// services matter until then.
func Tolerate(v *state.View, key string, svc *state.Service, target *manifest.Service, now time.Time) (time.Time, bool) {
	p := &svc.Probation
	isUpdating := svc.Step == state.StepUpdating || svc.Step == state.StepMonitoring
	isPod := target.DNS.Domain != ""
	hasOwnRule := isPod || target.Job() || target.Update.FailureAction != ""
	if !isUpdating || svc.Bad != "" || hasOwnRule {
		p.Tolerated = 0
		return time.Time{}, false
	}
	var limit time.Time
	attempts := 0
	for _, t := range currentTasks(v, key, svc) {
		if t.Report.Failures == 0 || t.Made.Before(svc.Started) {
			continue
		}
		limit = plan.Earlier(limit, t.Made.Add(neighborLimit))
		attempts = max(attempts, t.Report.Failures)
		if t.Report.Running() { // this attempt may not find the server either
			attempts = max(attempts, t.Report.Failures+1)
		}
	}
	switch {
	case attempts > 0 && !hasReplacedNeighbor(v, key, svc, now) && !hasStartingDependency(v, key, target, now):
	case attempts > 0 && now.Before(limit):
		p.Tolerated = attempts
		return limit, true
	default:
		p.Tolerated = 0
	}
	return time.Time{}, attempts > 0
}

// hasReplacedNeighbor reports whether another service that listened is down for its update to the same revision, and
// has not crashed itself.
func hasReplacedNeighbor(v *state.View, key string, svc *state.Service, now time.Time) bool {
	source := lookup.Stack(v, lookup.StackName(key)).Source
	for otherKey, e := range v.Services.All() {
		other := &e.Value
		isUpdating := other.Step == state.StepUpdating && other.Revision == svc.Revision && otherKey != key
		hasListened := other.Stable != "" && other.Baseline != nil && len(other.Baseline.Open) > 0
		if !isUpdating || !hasListened {
			continue
		}
		isUpOrBroken := func(t rollout.Task) bool {
			listens := t.Report.Ready() && t.Report.Sockets != nil && len(t.Report.Sockets.Open) > 0
			isUp := t.Report.Running() && (!t.Done.IsZero() || listens && now.After(t.Since.Add(CallerDelay)))
			return t.Desired == state.DesiredRun && (isUp || t.Report.Failures > 0)
		}
		isOfSource := lookup.Stack(v, lookup.StackName(otherKey)).Source == source
		if isOfSource && !slices.ContainsFunc(deployment.TasksOf(v, otherKey), isUpOrBroken) {
			return true
		}
	}
	return false
}

// hasStartingDependency reports whether a declared dependency has a new task that has not crashed, and that does not
// listen yet although its image exposes a port.
func hasStartingDependency(v *state.View, key string, target *manifest.Service, now time.Time) bool {
	const reportDelay = 2 * time.Second // a crash may be reported after the port that the task has missed
	isStarting := func(t rollout.Task) bool {
		r := &t.Report
		isNew := r.Running() && r.Failures == 0 && now.Before(t.Made.Add(neighborLimit))
		isClosed := r.Sockets != nil && (len(r.Sockets.Open) == 0 || now.Before(t.Since.Add(reportDelay)))
		return isNew && isClosed && len(r.Exposed) > 0
	}
	return slices.ContainsFunc(target.DependsOn, func(d manifest.Dependency) bool {
		tasks := deployment.TasksOf(v, state.ServiceKey(lookup.StackName(key), d.Service))
		return d.Condition == manifest.Started && slices.ContainsFunc(tasks, isStarting)
	})
}

// Excuse makes a task whose crashes are tolerated count as starting, until it has run for its monitor period. It returns
// when that is, or zero.
func Excuse(t *rollout.Task, svc *state.Service, target *manifest.Service, now time.Time) time.Time {
	if !IsTolerated(svc, &t.Report) {
		return time.Time{}
	}
	if t.Report.Reason.ID == catalog.TaskCrashLoop { // its node reports when it has run for long enough
		t.Report.Health = state.HealthStarting
	}
	return awaitSteady(t, target, now)
}

// IsTolerated reports whether a task has crashed, but only while a server was down for the same commit.
func IsTolerated(svc *state.Service, r *state.Report) bool {
	return r.Failures > 0 && r.Failures <= svc.Probation.Tolerated && r.Phase != state.PhaseFailed
}

// awaitSteady hides the exits of a task from its rollout, which then monitors the current attempt.
func awaitSteady(t *rollout.Task, target *manifest.Service, now time.Time) time.Time {
	r := &t.Report
	r.Failures = 0
	r.Ended = state.Reason{}
	steady := t.Since.Add(target.Update.Monitor.Std())
	if !r.Ready() || !now.Before(steady) {
		return time.Time{}
	}
	r.Health = state.HealthStarting
	r.Reason = plan.Reasonf(catalog.TaskStarting, "has just been restarted")
	return steady
}
