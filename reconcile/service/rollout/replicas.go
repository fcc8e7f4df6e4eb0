package rollout

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IsSpared reports whether a job was rolled back from a version without replicas, such as an install hook after an
// upgrade. No task can stand in for its earlier run, so it has none.
func IsSpared(v *state.View, svc *state.Service) bool {
	if svc.Instead == "" {
		return false
	}
	from := v.Specs.Ref(svc.Instead)
	return from != nil && from.Value.Service.Mode == manifest.ReplicatedJob && from.Value.Service.Replicas == 0
}

// WantedReplicas returns the number of slots of a service that is not global.
func WantedReplicas(v *state.View, svc *state.Service, spec *manifest.Service) int {
	if IsSpared(v, svc) {
		return 0
	}
	return svc.Replicas(spec)
}

// IsFinishedRun reports whether a task has a result that a hold must keep.
func IsFinishedRun(v *state.View, t state.Task, r state.Report) bool {
	spec := v.Specs.Ref(t.Spec)
	if spec == nil || !r.HasFinished() {
		return false
	}
	return r.Phase == state.PhaseComplete || spec.Value.Service.Job()
}
