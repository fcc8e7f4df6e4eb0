package decide

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file derives the outcome of a stack's applied revision from its services.

// serviceResults summarizes the rollouts of a release's services.
type serviceResults struct {
	stalled    *state.Service // the one that best explains a stall
	rolledBack *state.Service // the one that best explains a rollback
	denied     bool           // policy keeps a service from finishing
	pending    bool           // a rollout is still in progress
	isTied     bool           // a service does not start because of another stack
	isHeldBack bool           // a service does not start because of a failure
}

// collectResults inspects the services as they will be after this plan.
func (s *stackRun) collectResults() (r serviceResults) {
	if s.awaitsLook || len(s.vacated) > 0 {
		return serviceResults{pending: true}
	}
	for _, name := range s.names { // these come first, because the rollouts of their dependents stay pending
		if why := s.dataBlockers[name]; why.ID != "" && !s.isFailureHook(name) {
			return serviceResults{stalled: transition.Paused(plan.OfService(name, why))}
		}
	}
	for _, name := range s.names {
		if deployment.IsStopped(s.v, s.name, name) && s.dry == nil { // see resumeStarted
			if svc := s.plannedService(name); s.hasJustFailed(name) && !svc.Along {
				r.rolledBack = cmp.Or(r.rolledBack, new(s.progressOf(name)).attribute(svc.Reason))
			}
			continue
		}
		if r.add(s.progressOf(name)); r.pending {
			return serviceResults{pending: true}
		}
	}
	// The failure has ended in this plan, and the service gets its turn in the next one.
	r.isTied = r.isHeldBack && s.tie.Culprit != ""
	r.pending = r.isHeldBack && r.stalled == nil && r.rolledBack == nil && !r.denied && !r.isTied
	return r
}

// add applies the first rule that fits a service.
func (r *serviceResults) add(p serviceProgress) {
	switch {
	case p.isLeftOut():
	case p.turn == turnNever:
		r.isHeldBack = true
	case p.isReturning():
		r.pending = true
	case p.isPaused():
		if r.stalled == nil || r.stalled.Reason.ID == catalog.DependsOnFailed { // prefer the root cause
			r.stalled = p.explainPause()
		}
	case p.lacksNode():
		r.stalled = cmp.Or(r.stalled, p.attribute(p.svc.Reason))
	case p.isDenied:
		r.denied = true
	case p.hasFailedReload():
		r.stalled = cmp.Or(r.stalled, transition.Paused(p.stack.failedReload(p.name)))
	case p.isInProgress():
		r.pending = true
	case p.isRolledBack:
		if r.rolledBack == nil || r.rolledBack.Along || p.stack.release.Stack.RollbackStack { // prefer the root cause
			r.rolledBack = p.attribute(p.svc.Reason)
		}
	}
}

// isRecovering reports whether a service has failed during the stack's rollback, but is now ready and being monitored.
func (s *stackRun) isRecovering(name string, svc *state.Service) bool {
	if !deployment.HasFailed(svc) || !deployment.IsOpen(&s.next) || !deployment.IsUnrestored(&s.next) {
		return false
	}
	var end time.Time
	for _, t := range deployment.TasksOf(s.v, state.ServiceKey(s.name, name)) {
		if t.Desired == state.DesiredRun && t.Report.Running() && t.Report.Ready() {
			end = plan.Later(end, t.Since.Add(s.v.ServiceSpec(svc.Target).Update.Monitor.Std()))
		}
	}
	if !s.now.Log.Before(end) || !end.Before(s.next.Outcome.Started.Add(answers.AnswerWatch)) {
		return false
	}
	s.plan.WakeAt(s.name, end)
	return true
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
		r := s.v.Reports.Ref(id)
		isOfCurrentFiles := r != nil && cmp.Or(r.Value.Spec, e.Value.Spec) == e.Value.Spec
		if isOfCurrentFiles && r.Value.Reason.ID == catalog.TaskReload && e.Value.Desired == state.DesiredRun {
			return plan.OfService(service, plan.OfTask(id, plan.PassOn(catalog.TaskReload, id+": ", r.Value.Reason)))
		}
	}
	return state.Reason{}
}

// stillAwaitsData reports whether a service of the stack waits for a volume to be moved or chosen.
func (s *stackRun) stillAwaitsData() bool {
	return len(s.dataBlockers) > 0 ||
		slices.ContainsFunc(s.names, func(name string) bool { return plan.AwaitsData(s.plannedService(name).Reason) })
}

// hasPausedService reports whether a rollout of the stack is paused after this plan.
func (s *stackRun) hasPausedService() bool {
	return slices.ContainsFunc(s.names, func(name string) bool { return s.plannedService(name).Step == state.StepPaused })
}

// updateOutcome records the result of the applied revision once it is known.
func (s *stackRun) updateOutcome(routes *answers.Result) {
	if s.next.Back != nil && s.entry.Value.Back == nil { // a rollback of the stack starts now
		return
	}
	o := &s.next.Outcome
	services := s.withRotations(s.withRefreshes(s.collectResults()))
	if services.pending {
		if s.hasResumed() {
			deployment.Transition(o, deployment.Result{}, s.now.Log)
		}
		return
	}
	r := s.resultOf(services, routes)
	switch {
	case r.Kind == "":
	case r.Kind == state.Deployed && o.Kind != state.Deployed && s.lacksEvidence():
	case r.Kind != o.Kind || deployment.IsUnfinishedRollback(*o):
		s.finish(r)
	case isReasonOutdated(o.Reason, r.Why, services) && r.Why.Message != "":
		deployment.Transition(o, r, s.now.Log)
	}
}

// lacksEvidence reports whether a deployment only seems to work: its services are stopped, so nothing can fail, or it
// has stalled and is between two crashes.
func (s *stackRun) lacksEvidence() bool {
	awaitsStart := func(name string) bool { return deployment.AwaitsStart(s.v, &s.next, name, s.plannedService(name)) }
	if slices.ContainsFunc(s.names, awaitsStart) {
		return true
	}
	if s.next.Outcome.Kind != state.Stalled {
		return s.next.Pinned == nil && deployment.IsRollingBackData(s.v, s.name)
	}
	return slices.ContainsFunc(s.names, func(name string) bool {
		svc := s.plannedService(name)
		provenAt := probation.ProvenAt(s.v, state.ServiceKey(s.name, name), svc)
		isCrashing := s.now.Log.Before(provenAt) && svc.Target != change.StableSpec(s.v, &s.next, name)
		if isCrashing {
			s.plan.WakeAt(s.name, provenAt)
		}
		return isCrashing || deployment.IsInterrupted(s.v, &s.next, svc) && svc.Hold == state.HoldStopped
	})
}

// hasResumed reports whether a stalled deployment continues, given that one of its rollouts does.
func (s *stackRun) hasResumed() bool {
	switch why := s.next.Outcome.Reason; {
	case s.next.Outcome.Kind != state.Stalled:
		return false
	case plan.AwaitsData(why):
		return !s.stillAwaitsData()
	case isRetriedByNode(why):
		return !s.hasPausedService()
	case why.ID == catalog.StackTied:
		return s.tie.Culprit == ""
	default:
		return why.ID == catalog.PolicyDenied || why.ID == catalog.TaskNodeAwaited
	}
}

func isRetriedByNode(why state.Reason) bool {
	return rollout.IsRefusal(why) || catalog.Lookup(why.ID).Fault == catalog.FaultOutside
}

// isReasonOutdated reports whether an outcome that keeps its kind should get the current reason.
func isReasonOutdated(stored, current state.Reason, services serviceResults) bool {
	hasRollbackFailed := services.stalled != nil && services.stalled.Bad != ""
	mayEndByItself := isRetriedByNode(stored) || stored.ID == catalog.RolloutMigrating
	hasNewCause := mayEndByItself && current.ID != stored.ID ||
		stored.ID == catalog.StackTied || current.ID == catalog.StackTied
	return hasRollbackFailed || hasNewCause || stored.ID == catalog.TaskNodeAwaited || plan.AwaitsData(current)
}

// resultOf returns the state of a deployment whose rollouts have ended. It is zero if the outcome stays as it is.
func (s *stackRun) resultOf(r serviceResults, routes *answers.Result) deployment.Result {
	kind := s.next.Outcome.Kind
	isOpen := kind == "" || kind == state.Stalled // a later outage changes the health, not the result
	// A rollback cannot be expected to repair what did not work before.
	needsAnswers := isOpen && (r.rolledBack == nil || routes.HasBroken)
	awaitsSites := r.stalled != nil && s.leavesResultToSites(r.stalled)
	switch {
	case awaitsSites && kind == "" && routes.IsPending: // a broken site may yet roll the stack back
		return deployment.Result{}
	case r.stalled != nil:
		why := r.stalled.Reason
		why.ID = cmp.Or(why.ID, catalog.RolloutPaused)
		why.Message = cmp.Or(why.Message, "a rollout is paused and has not recovered")
		if isOutage := r.stalled.Step == state.StepDone || rollout.Awaits(why); isOutage && !isOpen {
			return deployment.Result{}
		}
		return deployment.Result{Kind: state.Stalled, Why: why}
	case r.denied:
		return deployment.Result{Kind: state.Stalled, Why: deployment.PolicyDenial(&s.next)}
	case r.isTied && r.rolledBack == nil:
		return deployment.Result{Kind: state.Stalled, Why: s.explainTie()}
	case needsAnswers && routes.Failure.ID != "":
		return deployment.Result{Kind: state.Stalled, Why: s.explainUnanswered(routes, r.rolledBack)}
	case needsAnswers && routes.IsPending:
		return deployment.Result{}
	case r.rolledBack != nil:
		return s.rollbackResult(r.rolledBack)
	}
	return s.resultOfTies()
}

func (s *stackRun) rollbackResult(svc *state.Service) deployment.Result {
	r := deployment.Result{Kind: state.RolledBack, Why: svc.Reason, To: svc.Revision}
	stable := s.next.Stable
	if stable == nil {
		return r
	}
	r.Why.Message += deployment.NotUndone(s.v, s.name, s.next.Applied.Release, stable.Release)
	release, _ := s.v.Releases.Get(stable.Release)
	if slices.ContainsFunc(s.names, func(name string) bool { return release.Value.Services[name] == svc.Target }) {
		r.To = stable.Revision // the service's own revision is that of its last change
	}
	return r
}

// finish stores the result of the applied revision and emits its event.
func (s *stackRun) finish(r deployment.Result) {
	r.Working = s.storeWorkingRelease(r.Kind)
	if r.Kind == state.Deployed {
		r.Why = cmp.Or(r.Why, migration.NoteSkipped(s.v, s.name), images.NoteEarlier(s.v, &s.next))
	}
	deployment.Transition(&s.next.Outcome, r, s.now.Log)
	ended := s.next.Outcome
	if r.Kind != state.Stalled {
		s.next.Settled = time.Time{}
	}
	if r.Kind == state.Deployed {
		s.next.Stable = &state.Applied{Revision: s.next.Applied.Revision, Release: cmp.Or(r.Working, s.next.Applied.Release)}
		if deployment.EndRollback(&s.next, state.RolledBack, s.now.Log) {
			ended = s.next.History[0]
		}
	}
	why := ended.Reason
	if ended.Kind == state.Deployed {
		why = state.Reason{ID: catalog.RolloutDone, Message: "every service is healthy"}
	}
	s.addStep(plan.Step{
		Action:   plan.ActFinish,
		Cause:    plan.CauseRevision,
		Revision: ended.Revision,
		Reason:   plan.PassOn(cmp.Or(why.ID, catalog.RolloutRolledback), string(ended.Kind)+": ", why),
	})
}

// explainUnanswered adds the next step to the reason of a revision that stalls because clients get no answers.
func (s *stackRun) explainUnanswered(routes *answers.Result, rolledBack *state.Service) state.Reason {
	why := routes.Failure
	if why.ID != catalog.RouteErrors {
		return why
	}
	kept := deployment.StillNew(s.v, &s.next)
	isWhollyRolledBack := rolledBack != nil && len(kept) == 0
	if isWhollyRolledBack || deployment.IsUnrestored(&s.next) {
		if changed := migration.DatabasesOfUndoneImages(s.v, &s.next); len(changed) > 0 {
			why = why.Restate("%s, even after the rollback; the new image may have migrated %s", why.Message, state.ListSome(changed))
			return why.Advise("see `gitopsctl events %s`, and push a fixed image or restore that database", s.name)
		}
		if jobs := deployment.NotUndone(s.v, s.name, s.next.Wanted.Release, cmp.Or(s.next.Stable, s.next.Applied).Release); jobs != "" {
			why = why.Restate("%s, even after the rollback%s", why.Message, jobs)
			return why.Advise("%s, and push a fix or restore the data", deployment.AdviseLogs(s.name, why))
		}
		why = why.Restate("%s, even after the rollback, so the cause is elsewhere", why.Message)
		return why.Advise("%s, and run `gitopsctl retry %s` once it answers", deployment.AdviseLogs(s.name, why), s.name)
	}
	if rolledBack != nil {
		why.Message += " after a partial rollback (" + rolledBack.Reason.Message + "); still new: " + state.ListSome(kept)
	}
	if stable := s.rollbackRelease(); routes.MustUndo && stable != nil {
		if obstacle := s.rollbackObstacle(s.changeSince(stable)); obstacle != "" {
			why.Message += "; not rolled back, because " + obstacle
		}
	}
	if len(routes.Rivals) > 0 {
		why.Message += "; nothing was rolled back, because the change of " + state.ListSome(routes.Rivals) + " may be the cause too"
		return why.Advise("see `gitopsctl status %s`, and revert or fix the change that has broken it; this stack is Deployed "+
			"once that site answers", routes.Site.Stack)
	}
	if routes.MustUndo && why.Cause.Code == state.CauseOtherStack {
		return why.Advise("see `gitopsctl status %s`, and push a fix; this stack is Deployed once that site answers", routes.Site.Stack)
	}
	return why.Advise("%s%s", deployment.AdviseOnErrors(&s.next, why), deployment.AdviseAccepting(s.name, why))
}

// explainKeptRename adds why a failed, renamed service was not replaced by its predecessor.
func (s *stackRun) explainKeptRename(why state.Reason, svc *state.Service) state.Reason {
	if svc.Stable != "" || len(svc.Failed) == 0 {
		return why
	}
	target, stable := s.ix.spec(svc.Target), s.rollbackRelease()
	if target == nil || stable == nil || !migration.HasMigratedPredecessor(s.changeSince(stable), target) {
		return why
	}
	if s.next.Stable == nil { // it has no earlier version of its own
		return why.Restate("%s; not rolled back, because the new image may have migrated its data", why.Message).
			Advise("push a fix, or revert the commit to roll back anyway")
	}
	return migration.NotRolledBack(why, "rollback "+s.name)
}
