package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says whether the deployed version of a service may get new tasks while its update waits.

// mayRunStable reports whether a slot of a service with an unfinished update may get a task of the stable spec.
func (s *serviceRun) mayRunStable(svc *state.Service, target *manifest.Service, slot int) bool {
	stable := s.v.ServiceSpec(svc.Stable)
	isRejected := s.next.IsRollback() // the stack is leaving that version, perhaps with its data
	if isRejected || stable.Mode != target.Mode || stable.Job() || deployment.IsScaledToZero(svc, stable) {
		return false
	}
	declarations := s.stackOf(s.service, svc.Stable)
	isAdded := !stable.IsGlobal() && slot > data.MaxReplicas(stable)
	hasData := len(data.Stored(s.v, declarations, stable, data.ImageVolumes(s.v, s.key))) > 0
	if isAdded && (hasData || stable.FixedAddress()) { // that version was not declared to share them
		return false
	}
	return !migration.MayHaveMigrated(s.v, s.key, svc) && !migration.MayHaveChangedMounts(s.v, &s.next, declarations, stable)
}

// specForMove returns the spec of a task that replaces one on a draining node, or nil for the target.
func (s *serviceRun) specForMove(svc *state.Service, target *manifest.Service, slot rollout.Slot) *state.Kept {
	isUpdate := slot.Held == nil && deployment.CanRollBack(s.v, svc) && !s.hasMovedAway(svc, target)
	hasTarget := slices.ContainsFunc(slot.Tasks, func(t rollout.Task) bool { return t.Spec == svc.Target })
	isDenied := !hasTarget && deployment.PolicyDenial(&s.next).ID != ""
	if isUpdate && (s.isGated || isDenied) && s.mayRunStable(svc, target, slot.Number) {
		return &state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}
	}
	return slot.Held
}
