package decide

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file returns one service to its stable spec, alone or together with others. The applied release stays.

// rollbackReason recovers the cause of a rollback after a placement problem has overwritten it.
// Before format 5, only the stack's outcome has it.
func (s *serviceRun) rollbackReason(svc state.Service) state.Reason {
	switch o := s.next.Outcome; {
	case svc.Bad == "":
		return state.Reason{}
	case svc.BadReason.ID != "":
		return svc.BadReason
	case o.Kind != state.RolledBack:
		return svc.Reason
	default:
		return o.Reason.Restate("%s", strings.TrimPrefix(o.Reason.Message, s.service+": "))
	}
}

// wouldStableFit reports whether a rollback would help an unplaced slot: the stable spec does not
// need the slot, still has a task in it, or fits. After a drain or a preemption, neither spec may
// fit.
func (s *serviceRun) wouldStableFit(svc *state.Service) bool {
	stable, known := s.spec(svc.Stable)
	for _, slot := range state.Keys(s.unplacedSlots) {
		newSlot := known && !stable.IsGlobal() && slot > svc.Replicas(stable)
		if !known || newSlot || slices.ContainsFunc(s.slotOccupants(s.key, slot), func(h schedule.Held) bool {
			return !h.Leaving
		}) {
			return true
		}
		ask := schedule.Ask{
			Service:   s.key,
			Home:      s.homeNode(stable, slot),
			Node:      s.slotNodes[slot],
			Spec:      stable,
			Platforms: s.ix.platforms(svc.Stable),

			MayOvercommit: s.mayOvercommit(stable, slot),
		}
		if s.board().Place(ask).Node != "" {
			return true
		}
	}
	return false
}

// prepareJointRollback reports whether the service must roll back with its stack (rollback: stack)
// or with a dependency, and sets its reason and stable spec if so. The failure hook never rolls
// back.
func (s *serviceRun) prepareJointRollback(svc *state.Service) bool {
	notUpdating := svc.Target != s.release.Services[s.service] || svc.Bad != "" || s.isKept
	if s.isFailureHook(s.service) || notUpdating || s.hasMovedAway(svc, s.v.ServiceSpec(svc.Target)) {
		return false
	}
	if !s.release.Stack.RollbackStack {
		other := s.rollbackTrigger(svc.Target)
		if other == "" || s.dry != nil || !deployment.CanRollBack(s.v, svc) {
			return false
		}
		if migration.MustNotDowngrade(s.v, s.key, svc, s.ix.spec(svc.Target)) {
			return false
		}
		svc.Reason = plan.Reasonf(catalog.DependsOnFailed, "dependency %s was rolled back", other)
		return true
	}
	back := s.entry.Value.Back
	// the failed service may have been retried
	if back == nil || s.next.Stable == nil || s.rollbackTrigger(svc.Target) == "" {
		return false
	}
	was := lookup.Release(s.v, s.next.Stable).Services[s.service]
	if was == "" || was == svc.Target || !s.v.Specs.Has(was) {
		return false
	}
	svc.Reason, svc.Stable, svc.StableRevision = *back, was, s.next.Stable.Revision
	return true
}

// requestStackRollback triggers rollback: stack for a failed job or new service, which cannot roll
// back by itself.
func (s *serviceRun) requestStackRollback(svc *state.Service, target *manifest.Service) {
	alone := target.Job() || svc.Stable == "" && target.Update.FailureAction != manifest.ActionPause
	stackCanRollBack := s.release.Stack.RollbackStack && s.next.Back == nil && s.next.Stable != nil
	if alone && !s.isFailureHook(s.service) && deployment.HasFailed(svc) && stackCanRollBack {
		s.next.Back = deployment.StackRollbackReason(s.service, svc.Reason)
		s.plan.WakeAt(s.name, s.now.Log)
	}
}

// rollbackTrigger returns the failed service that forces a service with this spec to roll back, or
// "".
func (s *serviceRun) rollbackTrigger(spec string) string {
	if !s.release.Stack.RollbackStack {
		target, ok := s.spec(spec)
		if !ok {
			return ""
		}
		for _, dep := range target.DependsOn { // dependencies are decided first
			bad := s.plannedService(dep.Service).Bad
			if bad != "" && bad == s.release.Services[dep.Service] && !s.mayIgnore(dep.Service, s.service) {
				return dep.Service
			}
		}
		return ""
	}
	for _, name := range s.names {
		svc := s.plannedService(name)
		if s.services[name] == nil { // not decided yet, so use the stored state
			if e := s.v.Services.Ref(state.ServiceKey(s.name, name)); e != nil {
				svc = &e.Value
			}
		}
		want := s.release.Services[name]
		failed := svc.Target == want && deployment.HasFailed(svc)
		if !svc.Along && (svc.Bad == want || failed) || slices.Contains(s.rejectedServices(), name) {
			return name
		}
	}
	return ""
}

// rollback makes the stable spec the target again and remembers the bad one, so that it is not
// tried again until Git changes.
func (s *serviceRun) rollback(svc *state.Service) {
	if !svc.Along && state.UndoOf(s.v, s.key, svc).SetAside == "" {
		svc.Reason.Message += migration.WarnOfChangedData(s.v, s.key, svc)
	}
	svc.Reason.Cause.Keep = deployment.AdviseKeeping(s.v, &s.release.Stack, svc.Reason, manifest.ActionContinue)
	why := svc.Reason
	if s.release.Stack.RollbackStack && s.next.Back == nil {
		s.next.Back = deployment.StackRollbackReason(s.service, why)
	}
	from, _ := s.spec(svc.Target)
	svc.BadReason = svc.Reason // a failing rollback overwrites the reason
	rollout.GoBack(svc, from, deployment.TasksOf(s.v, s.key), s.now.Log)
	s.addStep(plan.Step{Action: plan.ActRollback, Cause: plan.CauseRevision, Service: s.service, Revision: svc.Revision, Reason: why})
	s.plan.WakeAt(s.name, s.now.Log)
}

// rollBackWithOthers rolls the service back if another service's failure requires it, or if its data has gone back.
func (s *serviceRun) rollBackWithOthers(svc *state.Service) bool {
	if s.rollBackAfterUndo(svc) {
		return true
	}
	if !s.prepareJointRollback(svc) {
		return false
	}
	svc.Along = !deployment.HasFailed(svc) // otherwise it failed itself
	s.rollback(svc)
	return true
}
