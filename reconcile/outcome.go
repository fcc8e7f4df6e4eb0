package reconcile

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file derives the outcome of a stack's applied revision from its services.

// serviceResults summarizes the rollouts of a release's services.
type serviceResults struct {
	stalled    *state.Service // the one that best explains a stall
	rolledBack *state.Service // the one that best explains a rollback
	denied     bool           // policy keeps a service from finishing
	pending    bool           // a rollout is still in progress
}

// collectResults inspects the services as they will be after this plan.
func (s *stackRun) collectResults() (r serviceResults) {
	denied, wasStalled := s.policyDenial().ID != "", s.next.Outcome.Kind == state.Stalled
	isHeldBack := false // a service does not start because of a failure
	for _, name := range s.names {
		svc, want := s.plannedService(name), s.release.Services[name]
		notStarted := svc.Target != want && svc.Bad != want
		unfinished := s.services[name] == nil || svc.Step != state.StepDone
		succeeded := svc.Step == state.StepDone && svc.Bad == ""
		turn := turnNow
		if notStarted && !denied {
			turn = s.turnOf(name)
		} else if succeeded {
			var why state.Reason
			if turn, why = s.hookResult(name, *svc); turn == turnNever { // a hook failed
				failed := *svc
				failed.Step, failed.Reason = state.StepPaused, why
				turn, svc = turnNow, &failed
			}
		}
		attributed := func(why state.Reason) *state.Service {
			out := *svc
			out.Reason = ofService(name, why)
			return &out
		}
		lacksNode := svc.Reason.ID == rollout.ReasonAway || (wasStalled && isUnschedulable(svc.Reason))
		switch {
		case s.isFailureHook(name):
		case turn == turnNever:
			isHeldBack = true
		case s.dataBlockers[name].ID != "":
			return serviceResults{stalled: &state.Service{Step: state.StepPaused, Reason: ofService(name, s.dataBlockers[name])}}
		case turn == turnNow && svc.Step == state.StepPaused:
			if r.stalled == nil || r.stalled.Reason.ID == converge.ReasonDependedOn { // prefer the root cause
				r.stalled = attributed(explainPause(s.v, state.ServiceKey(s.name, name), svc))
				r.stalled.Reason.Message += s.explainKeptRename(name, svc)
			}
		case succeeded && lacksNode:
			r.stalled = cmp.Or(r.stalled, attributed(svc.Reason))
		case denied && (unfinished || notStarted):
			r.denied = true
		case succeeded && (s.next.Outcome.Kind == "" || s.next.Outcome.Kind == state.Stalled) && s.failedReload(name).ID != "":
			r.stalled = cmp.Or(r.stalled, &state.Service{Step: state.StepPaused, Reason: s.failedReload(name)})
		case turn == turnWaits || unfinished, s.next.Outcome.Kind == "" && succeeded && s.awaitsNode(name):
			return serviceResults{pending: true}
		case svc.Bad != "" && svc.Bad == want:
			if r.rolledBack == nil || r.rolledBack.Along || s.release.Stack.RollbackStack { // prefer the root cause
				r.rolledBack = attributed(svc.Reason)
			}
		}
	}
	// The failure has ended in this plan, and the service gets its turn in the next one.
	r.pending = isHeldBack && r.stalled == nil && r.rolledBack == nil && !r.denied
	return r
}

// awaitsNode reports whether a node has yet to apply an in-place change to a running task of the service.
func (s *stackRun) awaitsNode(service string) bool {
	for id, e := range s.v.TasksOf(state.ServiceKey(s.name, service)) {
		t, r := &e.Value, s.v.Reports.Ref(id)
		isBehind := r != nil && r.Value.Running() && r.Value.Spec != "" && r.Value.Spec != t.Spec
		if isBehind && t.Desired == state.DesiredRun && !s.isNodeAbsent(t.Node) {
			return true
		}
	}
	return false
}

// failedReload returns why a running task of the service lacks the current content of its files, if one does.
func (s *stackRun) failedReload(service string) state.Reason {
	for id, e := range s.v.TasksOf(state.ServiceKey(s.name, service)) {
		if r := s.v.Reports.Ref(id); r != nil && r.Value.Reason.ID == converge.ReasonReload && e.Value.Desired == state.DesiredRun {
			return ofService(service, ofTask(id, passOn(converge.ReasonReload, id+": ", r.Value.Reason)))
		}
	}
	return state.Reason{}
}

// stillAwaitsData reports whether a service of the stack waits for a volume to be moved or chosen.
func (s *stackRun) stillAwaitsData() bool {
	return len(s.dataBlockers) > 0 ||
		slices.ContainsFunc(s.names, func(name string) bool { return AwaitsData(s.plannedService(name).Reason) })
}

// hasPausedService reports whether a rollout of the stack is paused after this plan.
func (s *stackRun) hasPausedService() bool {
	return slices.ContainsFunc(s.names, func(name string) bool { return s.plannedService(name).Step == state.StepPaused })
}

// updateOutcome records the result of the applied revision once it is known.
func (s *stackRun) updateOutcome() {
	if s.next.Back != nil && s.entry.Value.Back == nil { // a rollback of the stack starts now
		return
	}
	o, r := &s.next.Outcome, s.collectResults()
	kind, why, to := state.Deployed, state.Reason{
		ID:      ReasonDone,
		Message: "every service is healthy",
	}, manifest.Revision{}
	isOpen := o.Kind == "" || o.Kind == state.Stalled // a later outage changes the health, not the result
	switch {
	case r.pending:
		if resumable := o.Reason.ID == ReasonPolicy || AwaitsData(o.Reason) && !s.stillAwaitsData() ||
			o.Reason.ID == rollout.ReasonAway || rollout.IsRefusal(o.Reason) && !s.hasPausedService(); resumable && o.Kind == state.Stalled {
			o.Kind, o.Reason, o.Ended = "", state.Reason{}, time.Time{}
		}
		return
	case r.stalled != nil:
		kind, why.ID, why.Cause = state.Stalled, cmp.Or(r.stalled.Reason.ID, rollout.ReasonPaused), r.stalled.Reason.Cause
		why.Message = cmp.Or(r.stalled.Reason.Message, "a rollout is paused and has not recovered")
		finished := o.Kind == state.Deployed || o.Kind == state.RolledBack
		if outage := r.stalled.Step == state.StepDone || rollout.Awaits(why); outage && finished {
			return // an outage changes health, not the result of a finished rollout
		}
	case r.denied:
		kind, why = state.Stalled, s.policyDenial()
	case r.rolledBack != nil:
		kind, why, to = state.RolledBack, s.explainSecretRollback(r.rolledBack), r.rolledBack.Revision
		if s.next.Stable != nil {
			why.Message += NotUndone(s.v, s.name, s.next.Applied.Release, s.next.Stable.Release)
		}
	case isOpen && s.answers.failure.ID != "":
		kind, why = state.Stalled, s.explainUnanswered()
	case isOpen && s.answers.isPending:
		return
	}
	if o.Kind == kind {
		rollbackFailed := r.stalled != nil && r.stalled.Bad != ""
		isOutdated := o.Reason.ID == rollout.ReasonAway || rollout.IsRefusal(o.Reason) && why.ID != o.Reason.ID
		if (isOutdated || AwaitsData(why) || rollbackFailed) && why.Message != "" {
			o.Reason = why
		}
		return
	}
	s.recordOutcome(kind, why, to)
	if kind == state.Deployed {
		s.next.Stable, o.Reason = s.next.Applied, state.Reason{}
	}
}

// recordOutcome stores the outcome of the applied revision and emits its event.
func (s *stackRun) recordOutcome(kind state.OutcomeKind, why state.Reason, to manifest.Revision) {
	o := &s.next.Outcome
	o.Kind, o.Reason, o.To, o.Ended = kind, why, to, s.now.Log
	s.addStep(Step{
		Action:   ActFinish,
		Cause:    CauseRevision,
		Revision: o.Revision,
		Reason:   passOn(cmp.Or(why.ID, ReasonRolledBack), string(kind)+": ", why),
	})
}

// stalledByOutage reports whether a Deployed release stalled later for lack of a node. Logs written
// by older versions record outages this way.
func stalledByOutage(s *state.Stack) bool {
	return isStableStalled(s) && (rollout.Awaits(s.Outcome.Reason) || isUnschedulable(s.Outcome.Reason))
}

// isStableStalled reports whether the stack is stalled on the release that was last Deployed.
func isStableStalled(s *state.Stack) bool {
	return s.Outcome.Kind == state.Stalled && s.Applied != nil && s.Stable != nil && *s.Applied == *s.Stable
}

// Follow makes a release the stack's applied one. The previous outcome moves to the history: as
// Superseded if unfinished, and as Deployed if it only stalled afterwards.
func Follow(s *state.Stack, to state.Applied, now time.Time) {
	if s.Applied != nil && s.Applied.Revision != to.Revision { // a new secret value adds no history entry
		last := s.Outcome
		back := slices.ContainsFunc(s.History, func(o state.Outcome) bool { return o.Revision == last.Revision })
		switch {
		case isUnanswered(last.Reason): // it never served
		case stalledByOutage(s), isStableStalled(s) && !back: // for example, a manual job run failed
			last.Kind, last.Reason = state.Deployed, state.Reason{}
		case last.Kind == "":
			last.Kind, last.Ended = state.Superseded, now
			last.Reason = reasonf(ReasonRevision, "superseded by %s before it was ready", to.Revision)
		}
		s.History = append([]state.Outcome{last}, s.History...)
		if oldest := state.KeepHistory; len(s.History) > oldest {
			if s.History[oldest].Release == to.Release { // completedBefore needs this entry
				oldest--
			}
			s.History = slices.Delete(s.History, oldest, oldest+1)
		}
	}
	s.Applied, s.Back, s.Banned, s.Down = &to, nil, nil, state.Reason{}
	s.Outcome = state.Outcome{Revision: to.Revision, Release: to.Release, Started: now}
}
