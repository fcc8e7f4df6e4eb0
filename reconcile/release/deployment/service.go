package deployment

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Restart starts a rollout that replaces all tasks of the service, and clears its reason.
func Restart(svc *state.Service, now time.Time) {
	svc.Reason = state.Reason{}
	transition.Restart(svc, now)
}

// IsRollingOut reports whether a rollout is in progress at this step.
func IsRollingOut(step state.Step) bool { return step != state.StepDone && step != state.StepPaused }

// HasFailed reports whether a rollout is paused because tasks failed.
func HasFailed(svc *state.Service) bool { return svc.Step == state.StepPaused && len(svc.Failed) > 0 }

// CanRollBack reports whether a service has a different stable spec.
func CanRollBack(v *state.View, svc *state.Service) bool {
	hasOtherSpec := svc.Stable != "" && svc.Stable != svc.Target
	return hasOtherSpec && v.Specs.Has(svc.Stable)
}

// RestartRelocated returns the changes that restart unchanged services whose data has a new location in the
// release. Otherwise tasks would switch locations one by one, whenever they happened to restart.
func RestartRelocated(v *state.View, stack *state.Stack, to state.Release, now time.Time) state.Item {
	if stack.Applied == nil {
		return nil
	}
	var item state.Item
	for _, name := range to.Names() {
		e, ok := v.Services.Get(state.ServiceKey(stack.Name, name))
		spec, known := v.Specs.Get(to.Services[name])
		specChanged := !ok || !known || e.Value.Target != to.Services[name]
		if specChanged || spec.Value.Service.Job() ||
			data.Relocated(&v.ReleaseOf(stack, name, e.Value.Target).Stack, &to.Stack, &spec.Value.Service) == "" {
			continue
		}
		next := e.Value
		transition.Restart(&next, now)
		item = append(item, state.Put(state.ServiceKey(stack.Name, name), e.Version, next))
	}
	return item
}

// IsOneTimeJob reports whether a spec, which may be nil, is a job without a schedule.
func IsOneTimeJob(spec *manifest.Service) bool {
	return spec != nil && spec.Job() && spec.Schedule == nil
}

// IsScaledToZero reports whether a service should have no task under a spec.
func IsScaledToZero(svc *state.Service, spec *manifest.Service) bool {
	return svc.Replicas(spec) == 0 && !spec.IsGlobal()
}

// InitialScale returns the scaling state for a new spec. A service that has never been scaled
// starts from its current replica count.
func InitialScale(svc state.Service, was, next *manifest.Service) *state.Scale {
	sameStart := was.Autoscale != nil && was.Replicas == next.Replicas
	if svc.Scale != nil || next.Autoscale == nil || was.IsGlobal() || sameStart {
		return svc.Scale
	}
	return &state.Scale{Count: was.Replicas}
}

// TasksOf returns a service's tasks on reachable nodes, with their reports.
func TasksOf(v *state.View, key string) []rollout.Task {
	var out []rollout.Task
	for _, e := range v.TasksOf(key) {
		if n := v.Nodes.Ref(e.Value.Node); n != nil && n.Value.Gone == nil {
			r, _ := v.Reports.Get(e.Value.ID)
			out = append(out, rollout.Task{Task: e.Value, Version: e.Version, Report: r.Value, Since: r.At})
			if len(e.Value.Renewing) > 0 {
				out[len(out)-1].ShowRenewal(lookup.Service(v, key))
			}
		}
	}
	return out
}

// HasSwitched reports whether the target of a blue-green rollout gets all traffic, while the old tasks are still kept.
func HasSwitched(svc *state.Service, target *manifest.Service) bool {
	isLastStep := target.BlueGreen != nil && svc.Stage >= len(rollout.Steps(target))-1 && !slices.Contains(svc.Aside, svc.Target)
	return isLastStep && IsRollingOut(svc.Step) && len(svc.Failed) == 0 && svc.Bad == "" && svc.Stable != svc.Target
}
