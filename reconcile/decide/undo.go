package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file returns a failed service to its stable spec after its data has gone back to a checkpoint.

// requestUndos asks for the checkpoints of failed services. It is in the plan that pauses them, so that their new tasks
// get no traffic in between.
func (s *stackRun) requestUndos() {
	for _, name := range s.names {
		svc := s.plannedService(name)
		if !deployment.HasFailed(svc) {
			continue
		}
		key := state.ServiceKey(s.name, name)
		if undo := migration.NeededUndo(s.v, key, svc); undo != nil {
			old, _ := state.Undos.Get(s.v, key)
			s.plan.Items = append(s.plan.Items, state.Item{state.Undos.Put(key, old.Version, *undo)})
		}
	}
}

// requestUndoForSite asks for the checkpoint of the one service whose data keeps a deployment that has broken a site from
// going back, and reports whether it did. Its node agrees if, for example, that data has not changed.
func (s *stackRun) requestUndoForSite(routes *answers.Result) bool {
	stable := s.rollbackRelease()
	mayGoBack := routes.MustUndo && stable != nil && s.next.Pinned == nil && deployment.IsOpen(&s.next)
	if !mayGoBack {
		return false
	}
	for _, name := range s.names {
		key, svc := state.ServiceKey(s.name, name), s.plannedService(name)
		task := migration.SoleMigrator(s.v, key, stable.Services[name])
		isCandidate := task != "" && svc.Step == state.StepDone && s.v.ServiceSpec(svc.Target).Update.FailureAction == ""
		if !isCandidate || state.UndoOf(s.v, key, svc).Task != "" || s.obstacleApartFrom(s.changeSince(stable), name) != "" {
			continue
		}
		old, _ := state.Undos.Get(s.v, key)
		undo := state.Undo{Task: task, Why: answers.Describe(routes.Site, s.name), Deployment: s.next.Outcome.Started}
		s.plan.Items = append(s.plan.Items, state.Item{state.Undos.Put(key, old.Version, undo)})
		return true
	}
	return false
}

// rollBackAfterUndo rolls the service back if its data has been restored, and reports whether it did.
func (s *serviceRun) rollBackAfterUndo(svc *state.Service) bool {
	undo := state.UndoOf(s.v, s.key, svc)
	if undo.SetAside != "" && !undo.Deployment.IsZero() { // its own rollout has ended
		svc.Stable, svc.StableRevision = change.StableSpec(s.v, &s.next, s.service), s.next.Stable.Revision
	}
	if undo.SetAside == "" || !deployment.CanRollBack(s.v, svc) {
		return false
	}
	if migration.IsCodeOnly(s.v, s.name, undo) {
		svc.Reason = undo.Why.Restate("%s; it had not used its database", undo.Why.Message)
		s.rollback(svc)
		return true
	}
	svc.Reason = undo.Why.Restate("%s; no client had written to the new version, so its data was restored too, "+
		"and what it wrote is set aside for 7 days as copy %s", undo.Why.Message, undo.SetAside)
	svc.Reason.Message += migration.DescribeSetAside(s.v, s.name, undo) + migration.MentionSkipped(s.v, s.name)
	svc.Reason.Message += migration.ExplainUndone(s.v, s.name, s.v.ServiceSpec(svc.Target))
	s.rollback(svc)
	return true
}

// trackProof records which services are seen to work after the return from a newer image.
func (s *stackRun) trackProof() {
	if s.next.Outcome.Kind == "" || s.deleted || s.v.Records.Len() == 0 {
		return
	}
	proven, wake := migration.Prove(s.v, &s.next, s.now.Log)
	s.next.Proven = proven
	s.plan.WakeAt(s.name, wake)
}
