package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps an aborted or rolled-back update away from its service; see [deployment.Rejection].

// keepRejection extends the rejection of a spec to the wanted one. The version that serves gets its count and its values.
// It reports whether it did, which leaves the tasks to the next plan.
func (s *serviceDraft) keepRejection() bool {
	svc := s.svc
	rejection := deployment.RejectionOf(s.v, &s.next, s.service, svc)
	if rejection < deployment.RejectionStays || s.isKept {
		return false
	}
	s.leaveOutWanted()
	svc.Bad = s.want
	s.target = s.v.ServiceSpec(svc.Target)
	if rejection == deployment.RejectionScales {
		s.scaleServing(s.v.ServiceSpec(s.want))
	} else {
		s.rotateStableSpec()
	}
	s.storeService()
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// leaveOutWanted records that the wanted spec is left out of the outcome, as the rejected one was.
func (s *serviceDraft) leaveOutWanted() {
	at := slices.IndexFunc(s.next.Undone, func(u state.Undone) bool { return u.Service == s.service })
	if at >= 0 { // otherwise no deployment has reported the rollback, so this one does
		s.next.Undone = slices.Clone(s.next.Undone)
		s.next.Undone[at].Spec = s.want
	}
}

func (s *serviceDraft) scaleServing(next *manifest.Service) {
	hash, item := s.storeVariant(s.svc.Target, func(spec *manifest.Service) {
		spec.Replicas = next.Replicas
		if spec.Autoscale != nil && next.Autoscale != nil {
			spec.Autoscale = new(*spec.Autoscale)
			spec.Autoscale.Min = next.Autoscale.Min
			spec.Autoscale.Max = next.Autoscale.Max
		}
	})
	s.item = item
	setStable(s.svc, hash)
	if s.svc.Step != state.StepRollback {
		transition.Begin(s.svc, s.now.Log)
	}
}
