package deployment

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// HoldsOn returns the holds that cover a service.
func HoldsOn(v *state.View, stack, service string) []state.Hold {
	return lookup.Holds(v, stack, service)
}

// UnstoppedTasks returns the tasks that a hold selects and that may still run, including those on
// unreachable nodes.
func UnstoppedTasks(v *state.View, stack string, hold state.Hold) []state.Task {
	var tasks []state.Task
	for id, e := range v.Tasks.Below(stack + "/") {
		r, _ := v.Reports.Get(id)
		isRunning := func(name string) bool { return !r.Value.Renewed[name].IsStopped }
		if hold.Renewed == id && e.Value.StopsRenewing && !slices.ContainsFunc(e.Value.Renewing, isRunning) {
			continue
		}
		if hold.Stops(e.Value) && r.Value.Phase != state.PhaseGone && !rollout.IsFinishedRun(v, e.Value, r.Value) {
			tasks = append(tasks, e.Value)
		}
	}
	return tasks
}

// IsRollingBackData reports whether a rollback of the stack also restores its data.
func IsRollingBackData(v *state.View, stack string) bool {
	for _, e := range state.Holds.Below(v, stack+"/") {
		if e.Value.SkipHooks {
			return true
		}
	}
	return false
}

// IsInterrupted reports whether only operations on its volumes, such as a backup or a move, keep a service from running.
func IsInterrupted(v *state.View, s *state.Stack, svc *state.Service) bool {
	spec := v.FindSpec(svc.Target)
	if spec == nil {
		return false
	}
	holds := HoldsOn(v, s.Name, spec.Name)
	isOfOperator := func(h state.Hold) bool { return h.Reason.ID != catalog.VolumeHeld }
	return (len(holds) > 0 || svc.Hold != "") && !slices.ContainsFunc(holds, isOfOperator)
}

// IsStopped reports whether a user keeps a service from running.
func IsStopped(v *state.View, stack, service string) bool {
	hold, isHeld := state.Holds.Get(v, state.HoldName(stack, "user"))
	_, isStoppedLocally := v.LocalHold(stack, service)
	return isHeld && hold.Value.Covers(service) || isStoppedLocally
}

// AwaitsStart reports whether a user has stopped a service during its part in the stack's deployment. That has not shown
// that it works, and so cannot succeed until the service is started. A service that was stopped before is left out.
func AwaitsStart(v *state.View, s *state.Stack, service string, svc *state.Service) bool {
	if !svc.InterruptedAt.After(s.Outcome.Started) || HasEnded(s) || WentBack(*s) {
		return false
	}
	isNew := svc.Target != lookup.Release(v, s.Stable).Services[service] && !v.ServiceSpec(svc.Target).Job()
	isAwaited := svc.Bad == "" && !IsFailureHook(lookup.Release(v, s.Applied), service)
	return isAwaited && (isNew || svc.Step != state.StepDone) && IsStopped(v, s.Name, service)
}
