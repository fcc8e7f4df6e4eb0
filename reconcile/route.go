package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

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
