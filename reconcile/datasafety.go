package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the old and new tasks of a service from holding exclusive data at the same time.
//
// Data is exclusive if it is an anonymous volume or a writable mount on a path that the image
// declares as VOLUME. The leader updates such a service stop-first. It learns the VOLUME paths from
// task reports, which is too late if only the new image declares them. Each node therefore also
// delays the start of a conflicting task ([DataGates]), and the leader then stops the old one.

// startsFirst reports whether a replacement may start before the task it replaces has stopped.
func (s *serviceRun) startsFirst(target *manifest.Service) bool {
	return target.Update.StartFirst && !target.Single() && s.exclusion == rollout.ExcludeNone
}

// describeSafeUpdate describes the replacement of a service's tasks, including any change of
// strategy that exclusive data forces.
func describeSafeUpdate(v *state.View, stack *manifest.Stack, spec *manifest.Service, replicas int) string {
	tasks := deployment.TasksOf(v, state.ServiceKey(stack.Name, spec.Name))
	e := data.ExclusionOf(v.FindSpec, stack, spec, []rollout.Slot{{Tasks: tasks}})
	requested := describeStrategy(spec, replicas)
	if e.Mount.Target == "" {
		return requested
	}
	safe := *spec
	safe.Update.StartFirst, safe.BlueGreen = false, nil
	budget := ""
	if e.Scope == rollout.ExcludeService && spec.Disruption != (manifest.Disruption{}) {
		budget = ", exceeding the disruption budget"
	}
	if e.Scope == rollout.ExcludeService && (replicas > 1 || spec.IsGlobal()) {
		safe.Update.Parallelism, safe.Canary = 0, nil
	}
	if forced := describeStrategy(&safe, replicas) + budget; forced != requested {
		return fmt.Sprintf("%s, because %s; set x-gitops.shareData if old and new tasks can share it",
			forced, e.Cause())
	}
	return requested
}
