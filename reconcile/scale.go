package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// isScaledBackUp reports whether a slot is needed again while its scaled-down tasks are still
// draining. The new task does not wait for them.
func (s *serviceRun) isScaledBackUp(target *manifest.Service, slot int) bool {
	cannotOverlap := target.Single() || target.NetworkMode == "host" || s.exclusion != rollout.ExcludeNone
	if (target.Autoscale == nil && target.Sleep == nil) || cannotOverlap {
		return false
	}
	for id, t := range s.v.TasksIn(state.SlotKey(s.key, slot)) {
		if r, _ := s.v.Reports.Get(id); r.Value.Phase == state.PhaseGone {
			continue
		}
		notScaledAway := t.Value.Desired != state.DesiredStop || t.Value.StopWhy.ID != rollout.ReasonScale
		if spec, ok := s.spec(t.Value.Spec); !ok || spec.Single() || notScaledAway {
			return false
		}
	}
	return true
}
