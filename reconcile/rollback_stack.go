package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies the stable release again when the rollback of single services cannot restore a stack.

// rollbackCause is one reason to return a whole stack to its stable release.
type rollbackCause struct {
	find func(s *stackRun, d change.Deployment) *state.Reason

	needsRoutes  bool // it is checked after pruning and the check of routes, not before
	overridesPin bool // it also applies to a pinned stack
	isGuarded    bool // rollbackObstacle can prevent it
}

// rollbackCauses are checked in order, and the first that applies gives the reason.
var rollbackCauses = []rollbackCause{
	{find: (*stackRun).findStrandedEntrance, isGuarded: true},
	{find: (*stackRun).findFailedSuccessor, overridesPin: true}, // it checks for migrations itself
	{find: (*stackRun).findAnnouncedRollback, needsRoutes: true},
	{find: (*stackRun).findSplitChange, needsRoutes: true, isGuarded: true},
	{find: (*stackRun).findBrokenRoute, needsRoutes: true, isGuarded: true},
}

// rollBackStack starts the rollback of the whole stack if one of the causes applies, and reports whether one does. The
// rest of the stack's decision is then left to the next plan.
func (s *stackRun) rollBackStack(areRoutesChecked bool) bool {
	stable := s.rollbackRelease()
	if stable == nil {
		return false
	}
	d := s.changeSince(stable)
	for _, cause := range rollbackCauses {
		isPinned := s.next.Pinned != nil && !cause.overridesPin
		if cause.needsRoutes != areRoutesChecked || isPinned {
			continue
		}
		why := cause.find(s, d)
		if why == nil || cause.isGuarded && s.rollbackObstacle(d) != "" {
			continue
		}
		s.returnTo(stable, *why)
		return true
	}
	return false
}

// rollbackRelease returns the stable release, if the stack may return to it.
func (s *stackRun) rollbackRelease() *state.Release {
	to := s.next.Stable
	isDifferent := to != nil && to.Release != s.next.Applied.Release
	if s.dry != nil || !isDifferent || s.next.Banned != nil {
		return nil
	}
	return s.index().release(to.Release)
}

func (s *stackRun) changeSince(stable *state.Release) change.Deployment {
	return change.Deployment{View: s.v, Stack: &s.next, Stable: stable, Applied: &s.release}
}

// findStrandedEntrance finds a service whose own rollback leaves a port or route with the wrong service.
func (s *stackRun) findStrandedEntrance(d change.Deployment) *state.Reason {
	for _, name := range s.names {
		if svc := s.plannedService(name); svc.Bad != "" && d.StrandsEntrance(name, s.plannedService) {
			return stackRollbackReason(name, cmp.Or(svc.BadReason, svc.Reason))
		}
	}
	return nil
}

// findFailedSuccessor finds a failed service that has no other spec to return to: it has taken over from a removed
// one, or only its data has moved.
func (s *stackRun) findFailedSuccessor(d change.Deployment) *state.Reason {
	for _, name := range s.names {
		svc := s.plannedService(name)
		target, isKnown := s.spec(svc.Target)
		if !isKnown || !hasFailed(svc) || s.isFailureHook(name) {
			continue
		}
		if target.Job() || target.Update.FailureAction == manifest.ActionPause {
			continue
		}
		hasSameSpec := svc.Stable == svc.Target && d.Stable.Services[name] == svc.Target
		isRelocated := hasSameSpec && data.Relocated(&d.Stable.Stack, &s.release.Stack, target) != ""
		isSuccessor := svc.Stable == "" && d.HasTakenOver(target)
		mayHaveMigrated := target.Update.FailureAction == "" && hasMigratedPredecessor(d, target)
		if (isRelocated || isSuccessor) && !mayHaveMigrated {
			return stackRollbackReason(name, svc.Reason)
		}
	}
	return nil
}

// findAnnouncedRollback continues a rollback that has waited for the failure hook.
func (s *stackRun) findAnnouncedRollback(change.Deployment) *state.Reason {
	if !isUnfinishedRollback(s.next.Outcome) {
		return nil
	}
	return new(s.next.Outcome.Reason)
}

// findSplitChange finds a service that has rolled back alone, although the services that are still new do not work
// with it.
func (s *stackRun) findSplitChange(d change.Deployment) *state.Reason {
	if !s.answers.isBlamed && !s.splitsServices(d) {
		return nil
	}
	first := s.collectResults().rolledBack
	if first == nil || len(stillNew(s.v, &s.next)) == 0 {
		return nil
	}
	return &first.Reason
}

// findBrokenRoute finds a route that the deployment has broken, although no service has rolled back.
func (s *stackRun) findBrokenRoute(change.Deployment) *state.Reason {
	if !s.answers.isBlamed || s.collectResults().rolledBack != nil {
		return nil
	}
	return new(s.answers.failure)
}

// splitsServices reports whether a rollback has left services that cannot reach each other, which nothing shows behind
// a published port: a name of the stable release is gone, or one side of a moved container port is still new.
func (s *stackRun) splitsServices(d change.Deployment) bool {
	if s.next.Outcome.Kind != "" {
		return false
	}
	failed := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool {
		return s.plannedService(name).Bad != s.release.Services[name]
	})
	if len(failed) == 0 {
		return false
	}
	if slices.ContainsFunc(d.Removed(), func(old data.User) bool { return canTakeBack(d, old) }) {
		return true
	}
	changesOf := func(name string) (fields []manifest.Change) {
		if old := s.index().spec(d.Stable.Services[name]); old != nil {
			_, fields = manifest.Compare(old, s.v.ServiceSpec(s.release.Services[name]))
		}
		return fields
	}
	movesFor := func(server, caller string) bool {
		before := s.plannedService(server).Baseline
		return before != nil && change.MovedContainerPort(before.Open, changesOf(server), changesOf(caller)) != ""
	}
	return slices.ContainsFunc(stillNew(s.v, &s.next), func(kept string) bool {
		return slices.ContainsFunc(failed, func(back string) bool { return movesFor(kept, back) || movesFor(back, kept) })
	})
}

// rollbackObstacle returns why the stack must not return to the stable release by itself, or "".
func (s *stackRun) rollbackObstacle(d change.Deployment) string {
	for _, old := range d.Removed() {
		hadData := !old.Spec.Job() && len(data.Stored(s.v, old.Declarations, old.Spec, nil)) > 0
		if hadData && !canTakeBack(d, old) {
			return "the removed service " + old.Spec.Name + " had data"
		}
	}
	for _, name := range s.names {
		svc, oldHash := s.plannedService(name), d.Stable.Services[name]
		spec, old := s.index().spec(svc.Target), s.index().spec(oldHash)
		isUpdated := spec != nil && old != nil && svc.Target != oldHash
		switch {
		case !isUpdated || spec.Job():
		case isScaledToZero(svc, spec) && !isScaledToZero(svc, old):
			return name + " was scaled to zero"
		case spec.Update.FailureAction == "":
			if what := migratedSince(s.v, state.ServiceKey(s.name, name), oldHash); what != "" {
				return "the new image of " + name + " may have migrated " + what
			}
		case spec.Update.FailureAction != manifest.ActionRollback:
			return name + " has failure_action: " + string(spec.Update.FailureAction)
		}
	}
	return ""
}

// canTakeBack reports whether a removed service was stopped for a successor that has all its data, and has run no new
// image on it.
func canTakeBack(d change.Deployment, old data.User) bool {
	return slices.ContainsFunc(d.Heirs(old), func(heir *manifest.Service) bool { return !hasMigratedPredecessor(d, heir) })
}

// returnTo applies the stable release again, until the next change.
func (s *stackRun) returnTo(stable *state.Release, why state.Reason) {
	to := s.next.Stable
	restarts := Move(s.v, &s.next, *stable, s.now.Log)
	isAlreadyWritten := func(c state.Change) bool {
		planned := s.plannedService(strings.TrimPrefix(c.Key, s.name+"/"))
		return !s.v.Services.Ref(c.Key).Value.Equal(state.ForFormat(planned, s.v.Format))
	}
	if slices.ContainsFunc(restarts, isAlreadyWritten) { // a plan can write each service only once
		return
	}
	o := &s.next.Outcome
	if !isUnfinishedRollback(*o) {
		why.Message += NotUndone(s.v, s.name, s.next.Applied.Release, to.Release)
		transition(o, result{kind: state.RolledBack, why: why, to: to.Revision, isUnfinished: true}, s.now.Log)
		s.addStep(Step{Action: ActRollback, Cause: CauseRevision, Revision: to.Revision, Reason: why})
	}
	hooks := s.release.Stack.Hooks
	mayRunHook := hooks != nil && hooks.OnFailure != "" && s.policyDenial().ID == ""
	if mayRunHook && s.rolloutResult(hooks.OnFailure) == turnWaits { // the failed release's hook runs first
		return
	}
	pinned := describeRollback(ReasonRolledBack, s.name, *o)
	s.relocations = restarts
	beginDeployment(&s.next, *to, state.Trigger{}, s.now.Log)
	s.next.Pinned = &pinned
}

// isUnrestored reports whether the stack was reverted, and its stable release has not served since.
func isUnrestored(s *state.Stack) bool {
	return WentBack(*s) && len(s.History) > 0 && isUnfinishedRollback(s.History[0])
}

// isReturning reports whether the stack is on its way back to the stable release. A new change waits for that.
func isReturning(s *state.Stack) bool { return isUnrestored(s) && s.Outcome.Kind == "" }

// awaitsFailureHook reports whether the stack starts its way back once its failure hook has run. A new change waits
// for both.
func awaitsFailureHook(s *state.Stack) bool { return isUnfinishedRollback(s.Outcome) && !s.Removing }

// hasChangedSinceRevert reports whether a reverted stack has accepted a release other than the one that failed.
func hasChangedSinceRevert(s *state.Stack) bool {
	isAccepted := s.Wanted.Decision == state.DecisionAccepted
	return WentBack(*s) && isAccepted && hasRevertEntry(s) && s.Wanted.Release != s.History[0].Release
}

// hasRevertEntry reports whether the history starts with the deployment that was reverted. Releases up to 0.4.0 wrote
// no entry if only a value had changed.
func hasRevertEntry(s *state.Stack) bool {
	if len(s.History) == 0 || s.History[0].Kind != state.RolledBack {
		return false
	}
	return s.History[0].Ended.IsZero() || s.Pinned != nil && s.Pinned.Cause == s.History[0].Reason.Cause
}

// stillNew returns the services that run a spec of the applied release which the stable one lacks. Jobs are left out.
func stillNew(v *state.View, s *state.Stack) (names []string) {
	if s.Stable == nil {
		return nil
	}
	applied, _ := v.Releases.Get(s.Applied.Release)
	stable, _ := v.Releases.Get(s.Stable.Release)
	for _, name := range applied.Value.Names() {
		hash := applied.Value.Services[name]
		svc, _ := v.Services.Get(state.ServiceKey(s.Name, name))
		spec, _ := v.Specs.Get(hash)
		if svc.Value.Target == hash && hash != stable.Value.Services[name] && !spec.Value.Service.Job() {
			names = append(names, name)
		}
	}
	return names
}

// describeRollback describes a RolledBack outcome.
func describeRollback(id, stack string, o state.Outcome) state.Reason {
	prefix := fmt.Sprintf("%s was rolled back to %s: ", o.Revision, o.To)
	if o.Trigger.Kind != "" {
		prefix = fmt.Sprintf("%s was rolled back: ", o.Trigger)
	}
	return plan.PassOn(id, prefix, o.Reason).Advise("%s", NextStep(stack, o))
}

// NextStep returns the advice for a deployment that was rolled back. It depends on what changed, and on what is to
// blame for the failure.
func NextStep(stack string, o state.Outcome) string {
	retry := "run `gitopsctl retry " + stack + "`"
	traits := state.TraitsOf(o.Reason.ID)
	switch {
	case o.Trigger.IsValue():
		return correctionOf(stack, o.Trigger) + "; if the value is right, " + retry
	case o.Reason.ID == ReasonRouteErrors:
		return traits.Next(stack) + ", and push a fix; if the commit is right, " + retry +
			"; if the errors are intended, set `x-gitops: {rollout: {checkAnswers: false}}`"
	case traits.Fault == state.FaultUnknown:
		return "push a fix, or " + retry + " if the commit is right"
	case traits.Fault == state.FaultOutside, traits.Fault == state.FaultCluster:
		return "push a fix, or remove the cause and " + retry
	}
	return "push a fix to try again"
}
