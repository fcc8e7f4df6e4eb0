package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// lockedVolume returns a reason if a hold locks one of the slot's volumes.
func (s *stackRun) lockedVolume(target *manifest.Service, slot int) state.Reason {
	if s.v.Records.Len() == 0 || s.dry != nil {
		return state.Reason{}
	}
	for _, hold := range state.Holds.All(s.v) {
		for _, key := range hold.Value.Volumes {
			e, ok := s.v.Volumes.Get(key)
			if ok && !data.IsOfOtherSlot(e.Value, target.Name, slot) && data.UsesVolume(s.name, target, e.Value) {
				return plan.Reasonf(ReasonNoPlace, "volume %s is locked", e.Value.Name).Advise("see `gitopsctl volume operations`")
			}
		}
	}
	return state.Reason{}
}
