// Package probation decides whether an update has worked. One that crashes repeatedly soon after its rollout has not.
// That rolls nothing back. It names the update in the alarm, and keeps a rollback from returning to it.
package probation

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

const (
	// Period is how long crashes count against an update, and how long a version that has crashed must then run.
	Period = 10 * time.Minute
	// After the start of a dependency, programs fail for reasons of their own.
	dependencyGrace = 30 * time.Second
)

// Track updates the probation of a service, whose stable spec was stableBefore when the decision began. It returns when
// to look again, or zero.
func Track(v *state.View, key string, svc *state.Service, stableBefore string, now plan.Now) time.Time {
	p := &svc.Probation
	isUpdated := stableBefore != "" && svc.Stable != stableBefore
	if !isUpdated && !isWatched(svc, now.Log) {
		return time.Time{}
	}
	tasks := currentTasks(v, key, svc)
	failures := countFailures(tasks)
	if isUpdated {
		begin(svc, stableBefore, now.Log)
	}
	if isUpdated || failures < p.Excused || failures > p.Excused && hasOtherCause(v, svc, tasks, now) {
		p.Excused = failures
	}
	if svc.Stable != svc.Target {
		return time.Time{}
	}
	if failures-p.Excused >= converge.CrashLoopFailures {
		p.Crashed = svc.Stable
	}
	if p.Crashed != svc.Stable {
		return time.Time{}
	}
	provenAt := steadySince(tasks)
	if provenAt.IsZero() {
		return provenAt
	}
	if provenAt = provenAt.Add(Period); now.Log.Before(provenAt) {
		return provenAt
	}
	*p = state.Probation{}
	return time.Time{}
}

func begin(svc *state.Service, previous string, now time.Time) {
	p := &svc.Probation
	if previous != p.Crashed {
		p.Worked = previous
	}
	p.Until = now.Add(Period)
	if p.Crashed == svc.Stable { // it gets another try
		p.Crashed = ""
	}
	if p.Worked == svc.Stable || svc.Bad != "" { // it has returned
		*p = state.Probation{Crashed: p.Crashed}
	}
}

// isWatched reports whether a service is being updated, or is on probation.
func isWatched(svc *state.Service, now time.Time) bool {
	return svc.Stable != "" && (svc.Stable != svc.Target || IsOn(svc, now))
}

// IsOn reports whether the stable spec of a service is a recent update, or one that has never stopped crashing.
func IsOn(svc *state.Service, now time.Time) bool {
	p := &svc.Probation
	return p.Worked != "" && svc.Bad == "" && (now.Before(p.Until) || p.Crashed == svc.Stable)
}

// HasCrashed reports whether the update of a service has crashed for no other reason.
func HasCrashed(v *state.View, key string, svc *state.Service) bool {
	if !isWatched(svc, v.At) {
		return false
	}
	return svc.Probation.Crashed == svc.Target || countFailures(currentTasks(v, key, svc)) > svc.Probation.Excused
}

// ProvenAt returns when an update that has crashed counts as working if it keeps running, or zero if it need not wait.
func ProvenAt(v *state.View, key string, svc *state.Service) time.Time {
	if v.ServiceSpec(svc.Target).Job() || !HasCrashed(v, key, svc) {
		return time.Time{}
	}
	var last time.Time
	for _, t := range currentTasks(v, key, svc) {
		if t.Report.Failures > 0 && t.Report.Ended.Is(catalog.ClassCrash) { // a failed start is the node's fault
			last = plan.Later(last, t.Since.Add(Period))
		}
	}
	return last
}

// HasCrashedSpec reports whether a release has a spec that never worked, and that its service has left.
func HasCrashedSpec(v *state.View, stack, release string) bool {
	services := lookup.ReleaseByHash(v, release).Services
	return slices.ContainsFunc(state.Keys(services), func(name string) bool {
		svc := lookup.Service(v, state.ServiceKey(stack, name))
		return svc.Probation.Crashed == services[name] && svc.Target != services[name]
	})
}

func currentTasks(v *state.View, key string, svc *state.Service) []rollout.Task {
	return slices.DeleteFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool {
		return t.Spec != svc.Target || t.Desired != state.DesiredRun
	})
}

func countFailures(tasks []rollout.Task) (n int) {
	for i := range tasks {
		n += tasks[i].Report.Failures
	}
	return n
}

// steadySince returns since when all tasks have been ready, or zero.
func steadySince(tasks []rollout.Task) (since time.Time) {
	for i := range tasks {
		if !tasks[i].Report.Ready() {
			return time.Time{}
		}
		since = plan.Later(since, tasks[i].Since)
	}
	return since
}

// hasOtherCause reports whether a failed task's node has just booted, or one of its dependencies is or was just down.
func hasOtherCause(v *state.View, svc *state.Service, tasks []rollout.Task, now plan.Now) bool {
	spec := v.ServiceSpec(svc.Target)
	return slices.ContainsFunc(tasks, func(t rollout.Task) bool {
		if t.Report.Failures == 0 {
			return false
		}
		node, _ := v.Nodes.Get(t.Node)
		hasRebooted := node.Value.Booted.After(t.Made) && node.Value.HasJustBooted(now.Log)
		needed := migration.DatabasesOf(v, t.Stack, spec)
		for _, d := range spec.DependsOn {
			needed = append(needed, state.ServiceKey(t.Stack, d.Service))
		}
		// A dependency that is older than the task has not been down for it.
		since := plan.Later(now.Wall.Add(t.Made.Sub(now.Log)), time.Unix(t.Report.StartedUnix, 0).Add(-dependencyGrace))
		return hasRebooted || slices.ContainsFunc(needed, func(key string) bool { return wasDown(v, key, since) })
	})
}

// wasDown reports whether a service has no task that has been ready since a wall time.
func wasDown(v *state.View, key string, since time.Time) bool {
	isSteady := func(t rollout.Task) bool { return t.Report.Ready() && t.Report.StartedUnix <= since.Unix() }
	isServer := v.Services.Has(key) && !v.ServiceSpec(lookup.Service(v, key).Target).Job()
	return isServer && !slices.ContainsFunc(deployment.TasksOf(v, key), isSteady)
}
