package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file takes the services that share a new image back together; see [images.MovingWith].

// rejectedServices returns those whose own update has been rolled back or aborted before this plan.
func (s *stackRun) rejectedServices() []string {
	if s.rejected == nil {
		s.rejected = new(deployment.RejectedServices(s.v, &s.next))
	}
	return *s.rejected
}

// rejectedPeers returns those of them that move with the service.
func (s *serviceRun) rejectedPeers() []string {
	if len(s.rejectedServices()) == 0 {
		return nil
	}
	return slices.DeleteFunc(images.MovingWith(s.v, &s.next, s.service), func(name string) bool {
		return !slices.Contains(s.rejectedServices(), name)
	})
}

// rollBackWithPeers reports whether it has changed the target, which leaves the tasks to the next plan.
func (s *serviceDraft) rollBackWithPeers() bool {
	return s.dry == nil && !deployment.HasEnded(&s.next) && (s.followRejectedPeer() || s.skipSupersededSpec())
}

// followRejectedPeer rolls the service back if the current deployment has done so with one that shares its image. It
// reports whether it did.
func (s *serviceDraft) followRejectedPeer() bool {
	svc := s.svc
	isUpdated := svc.Target == s.want && svc.Bad == "" && !s.isKept
	if !isUpdated || deployment.HasFailed(svc) || deployment.IsScaledToZero(svc, s.target) {
		return false
	}
	for _, name := range s.rejectedPeers() {
		peer := lookup.Service(s.v, state.ServiceKey(s.name, name))
		isOfThisChange := peer.Bad == s.release.Services[name] && !s.mayIgnore(name, s.service)
		if !isOfThisChange || !s.selectWorkingSpec() {
			continue
		}
		why := plan.OfService(name, peer.Reason)
		svc.Reason = plan.PassOn(why.ID, "rolled back with "+name+", which has the same image: ", why)
		svc.Along = true
		s.rollback(svc)
		return true
	}
	return false
}

// skipSupersededSpec redirects the rollback of the failed service itself, if that would end on an image which it has got
// from a superseded deployment, and which the others leave too. It reports whether it did.
func (s *serviceDraft) skipSupersededSpec() bool {
	svc := s.svc
	isReturning := svc.Step == state.StepRollback && svc.Bad == s.want && !svc.Along
	if !isReturning || len(images.MovingWith(s.v, &s.next, s.service)) == 0 {
		return false
	}
	if !s.selectWorkingSpec() || svc.Stable == svc.Target {
		return false
	}
	svc.Target = svc.Stable
	svc.Revision = svc.StableRevision
	s.plan.WakeAt(s.name, s.now.Log)
	return true
}

// selectWorkingSpec gives the stable spec the image of the last release that worked, and the current secrets. It changes
// nothing and returns false if that code may not start on the service's data.
func (s *serviceDraft) selectWorkingSpec() bool {
	svc := s.svc
	working := deployment.LastWorking(&s.next)
	back := *svc
	old := lookup.Release(s.v, working).Services[s.service]
	if images.HasOtherImage(s.v, s.name, old, cmp.Or(svc.Stable, svc.Target)) {
		back.Stable = old
	}
	if !deployment.CanRollBack(s.v, &back) || s.hasMovedAway(&back, s.target) ||
		migration.MayNeedRestore(s.v, s.key, svc, back.Stable) {
		return false
	}
	if back.Stable != svc.Stable {
		svc.Stable = old
		hash, item := s.storeRotated(old, s.rotationsOfStable())
		svc.Stable = hash
		svc.StableRevision = working.Revision
		svc.FormerStable = ""
		s.item = append(s.item, item...)
	}
	return true
}
