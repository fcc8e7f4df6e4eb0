package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// describeShare adds the canary's share of a routed service's requests to its status.
func describeShare(svc *state.Service, target *manifest.Service, tasks []TaskStatus) string {
	serving := map[bool]int{} // by whether the task is a canary
	for i := range tasks {
		if t := &tasks[i]; t.Desired == state.DesiredRun && t.Report.Ready() {
			serving[t.Spec == svc.Target]++
		}
	}
	if percent, ok := rollout.Share(svc, target, serving[true], serving[false]); ok && len(target.Routes) > 0 {
		return fmt.Sprintf(", with %d%% of the requests", percent)
	}
	return ""
}

// canarySlots returns 1 while a service with a single task needs a second slot for its canary.
func (s *serviceRun) canarySlots(svc *state.Service, target *manifest.Service) int {
	isUpdating := svc.Step != state.StepDone && svc.Bad == "" && s.dry == nil
	if !isUpdating || !target.AddsCanaryTask() || !s.canRollBack(*svc) {
		return 0
	}
	if stable, ok := s.spec(svc.Stable); !ok || manifest.EffectOf(stable, target) != manifest.Replace {
		return 0
	}
	for _, e := range s.v.Volumes.All() {
		isOwn := e.Value.Stack == s.name && e.Value.Service == s.service
		if isOwn && e.Value.Kind == manifest.MountAnonymous && e.Value.Slot == 1 {
			return 0 // a second slot would start with an empty volume
		}
	}
	return 1
}
