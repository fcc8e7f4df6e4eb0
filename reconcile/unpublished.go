package reconcile

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file handles host ports that a node could not publish.

// isUnpublished reports whether a ready task of the service's target lacks one of its host ports.
func isUnpublished(svc *state.Service, r *state.Report) bool {
	return r.Unpublished.ID != "" && r.Spec == svc.Target && r.Ready()
}

// requirePublished fails a task of an unfinished rollout that lacks a host port. A rollback is exempt, because the
// service that took the port can only give it back afterwards.
func requirePublished(t *rollout.Task, svc *state.Service) {
	if svc.Step != state.StepDone && svc.Bad == "" && t.Desired == state.DesiredRun && isUnpublished(svc, &t.Report) {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = t.Report.Unpublished
		t.FailAt = t.Since.Add(remapGrace)
	}
}

// checkPublished marks a service outside a rollout as down if all its tasks lack a host port.
func (s *serviceRun) checkPublished(svc *state.Service) {
	var why state.Reason
	for id, e := range s.v.TasksOf(s.key) {
		r := s.v.Reports.Ref(id)
		if r == nil || e.Value.Desired != state.DesiredRun || s.isNodeAbsent(e.Value.Node) {
			continue
		}
		if !isUnpublished(svc, &r.Value) {
			return
		}
		why = r.Value.Unpublished
	}
	if why.ID != "" {
		svc.Down = why
		s.answers.failure = cmp.Or(s.answers.failure, plan.OfService(s.service, why.Restate("%s: %s", s.key, why.Message)))
	}
}
