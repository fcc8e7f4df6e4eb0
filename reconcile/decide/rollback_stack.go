package decide

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies the stable release again when the rollback of single services cannot restore a stack.

// rollbackCause is one reason to return a whole stack to its stable release.
type rollbackCause struct {
	find func(s *stackRun, d change.Deployment, routes *answers.Result) *state.Reason

	needsRoutes  bool // it is checked after pruning and the check of routes, not before
	overridesPin bool // it also applies to a pinned stack
	isGuarded    bool // rollbackObstacle can prevent it
}

// rollbackCauses are checked in order, and the first that applies gives the reason.
var rollbackCauses = []rollbackCause{
	{find: (*stackRun).findStrandedEntrance, isGuarded: true},
	{find: (*stackRun).findFailedSuccessor, overridesPin: true}, // it checks for migrations itself
	{find: (*stackRun).findFailedTakeover, isGuarded: true},
	{find: (*stackRun).findFailedTie, isGuarded: true},
	{find: (*stackRun).findFailureOnNewNetwork, isGuarded: true},
	{find: (*stackRun).findAnnouncedRollback, needsRoutes: true},
	{find: (*stackRun).findBrokenChange, needsRoutes: true, isGuarded: true},
}

// rollBackStack starts the rollback of the whole stack if one of the causes applies, and reports whether one does. The
// rest of the stack's decision is then left to the next plan. routes is nil before they are checked.
func (s *stackRun) rollBackStack(routes *answers.Result) bool {
	stable := s.rollbackRelease()
	if stable == nil {
		return false
	}
	d := s.changeSince(stable)
	for _, cause := range rollbackCauses {
		isPinned := s.next.Pinned != nil && !cause.overridesPin
		if cause.needsRoutes != (routes != nil) || isPinned {
			continue
		}
		why := cause.find(s, d, routes)
		if why == nil || cause.isGuarded && s.rollbackObstacle(d) != "" {
			continue
		}
		s.returnTo(stable, *why)
		return true
	}
	return false
}

// rollbackRelease returns the stable release, if the stack may return to it. A new stack that takes over from another
// one returns to having no services, so that the other one can serve again.
func (s *stackRun) rollbackRelease() *state.Release {
	to := s.next.Stable
	switch {
	case s.dry != nil:
		return nil
	case to == nil && s.takesOver() && s.services != nil:
		empty := manifest.Stack{Name: s.name, PruneVolumes: new(false)}
		return &state.Release{Stack: empty, Services: map[string]string{}}
	case to == nil || to.Release == s.next.Applied.Release:
		return nil
	}
	return s.ix.release(to.Release)
}

// takesOver reports whether another stack still keeps something that this deployment takes from it.
func (s *stackRun) takesOver() bool { return s.giver() != nil }

func (s *stackRun) giver() *state.Stack {
	for _, name := range lookup.Ties(&s.next).Takes {
		e := s.v.Stacks.Ref(name)
		if e != nil && e.Value.Ties != nil && !e.Value.Ties.IsReleased && slices.Contains(s.next.Ties.Follows, e.Value.Name) {
			return &e.Value
		}
	}
	return nil
}

func (s *stackRun) changeSince(stable *state.Release) change.Deployment {
	return change.Deployment{View: s.v, Stack: &s.next, Stable: stable, Applied: &s.release}
}

// findStrandedEntrance finds a service whose own rollback leaves a port or route with the wrong service.
func (s *stackRun) findStrandedEntrance(d change.Deployment, _ *answers.Result) *state.Reason {
	for _, name := range s.names {
		if svc := s.plannedService(name); svc.Bad != "" && !s.isUndoneEarlier(name) && d.StrandsEntrance(name, s.plannedService) {
			return deployment.StackRollbackReason(name, cmp.Or(svc.BadReason, svc.Reason))
		}
	}
	return nil
}

// findFailedSuccessor finds a failed service that has no other spec to return to: it has taken over from a removed
// one, or only its data has moved.
func (s *stackRun) findFailedSuccessor(d change.Deployment, _ *answers.Result) *state.Reason {
	for _, name := range s.names {
		svc := s.plannedService(name)
		target, isKnown := s.spec(svc.Target)
		if !isKnown || !deployment.HasFailed(svc) || s.isFailureHook(name) {
			continue
		}
		if target.Job() || target.Update.FailureAction == manifest.ActionPause {
			continue
		}
		hasSameSpec := svc.Stable == svc.Target && d.Stable.Services[name] == svc.Target
		isRelocated := hasSameSpec && data.Relocated(&d.Stable.Stack, &s.release.Stack, target) != ""
		isSuccessor := svc.Stable == "" && d.HasTakenOver(target)
		mayHaveMigrated := target.Update.FailureAction == "" && migration.HasMigratedPredecessor(d, target)
		if (isRelocated || isSuccessor) && !mayHaveMigrated {
			return deployment.StackRollbackReason(name, svc.Reason)
		}
	}
	return nil
}

// findFailedTakeover finds a failed service in a stack that takes over from another one.
func (s *stackRun) findFailedTakeover(change.Deployment, *answers.Result) *state.Reason {
	if !s.takesOver() {
		return nil
	}
	for _, name := range s.names {
		svc := s.plannedService(name)
		target, isKnown := s.spec(svc.Target)
		mayRollBack := isKnown && target.Update.FailureAction != manifest.ActionPause && !s.isFailureHook(name)
		if mayRollBack && deployment.HasFailed(svc) && svc.Target == s.release.Services[name] {
			return deployment.StackRollbackReason(name, svc.Reason)
		}
	}
	return nil
}

// findFailedTie finds the failure of another stack without which this one cannot work.
func (s *stackRun) findFailedTie(change.Deployment, *answers.Result) *state.Reason {
	if !s.tie.MustReturn {
		return nil
	}
	for _, name := range s.names { // its own failure comes first, or it would be retried when the other one is
		if svc := s.plannedService(name); s.hasJustFailed(name) && !svc.Along {
			return new(plan.OfService(name, cmp.Or(svc.BadReason, svc.Reason)))
		}
	}
	if s.tie.Culprit == "" {
		return nil
	}
	return new(s.ties.Explain(s.tie.Culprit, nil))
}

// findAnnouncedRollback continues a rollback that has waited for the failure hook.
func (s *stackRun) findAnnouncedRollback(change.Deployment, *answers.Result) *state.Reason {
	if !deployment.IsUnfinishedRollback(s.next.Outcome) {
		return nil
	}
	return new(s.next.Outcome.Reason)
}

// findBrokenChange finds a site that the deployment may have broken, or a service that has rolled back alone although
// those that are still new do not work with it.
func (s *stackRun) findBrokenChange(d change.Deployment, routes *answers.Result) *state.Reason {
	if !routes.MustUndo && !s.splitsServices(d) && !s.hasFailedOnNewDependency() {
		return nil
	}
	switch first := s.collectResults().rolledBack; {
	case first == nil && routes.MustUndo:
		why := answers.Describe(routes.Site, s.name)
		if isOwnSite := routes.Site.Stack == s.name; isOwnSite {
			why.Cause.Proxy = routes.Site.Proxy
		}
		return &why
	case first != nil && len(deployment.StillNew(s.v, &s.next)) > 0:
		return &first.Reason
	}
	return nil
}

// splitsServices reports whether a service has rolled back, while one of the stable release has been stopped for its
// successor.
func (s *stackRun) splitsServices(d change.Deployment) bool {
	hasFailed := slices.ContainsFunc(s.names, s.hasJustFailed)
	isHandedOver := func(old data.User) bool { return canTakeBack(d, old) }
	return s.next.Outcome.Kind == "" && hasFailed && slices.ContainsFunc(d.Removed(), isHandedOver)
}

// rollbackObstacle returns why the stack must not return to the stable release by itself, or "".
func (s *stackRun) rollbackObstacle(d change.Deployment) string { return s.obstacleApartFrom(d, "") }

// obstacleApartFrom is rollbackObstacle if the data of one service went back too.
func (s *stackRun) obstacleApartFrom(d change.Deployment, restored string) string {
	if other := s.ties.ReleasedBy(&s.next); other != "" && !s.tie.MustReturn {
		return "its previous version needs that of " + other
	}
	if s.hasDataAwayFrom(d.Stable.Stack.Node) {
		return "its data has moved to another node"
	}
	for _, old := range d.Removed() {
		hadData := !old.Spec.Job() && len(data.Stored(s.v, old.Declarations, old.Spec, nil)) > 0
		if hadData && !canTakeBack(d, old) {
			return "the removed service " + old.Spec.Name + " had data"
		}
	}
	for _, name := range s.names {
		svc, oldHash := s.plannedService(name), d.Stable.Services[name]
		spec, old := s.ix.spec(svc.Target), s.ix.spec(oldHash)
		isUpdated := spec != nil && old != nil && svc.Target != oldHash
		isHeir := spec != nil && !spec.Job() && spec.Update.FailureAction == "" && s.takesOver()
		switch {
		case isHeir && migration.HasMigratedPredecessor(d, spec):
			return "the new image of " + name + " may have migrated local data"
		case !isUpdated || spec.Job():
		case deployment.IsScaledToZero(svc, spec) && !deployment.IsScaledToZero(svc, old):
			return name + " was scaled to zero"
		case s.newServiceRun(name).hasMovedAway(&state.Service{Stable: oldHash}, spec):
			return "the data of " + name + " has moved to another node"
		case spec.Update.FailureAction == "":
			own := migration.MigratedSince(s.v, state.ServiceKey(s.name, name), oldHash)
			if what := cmp.Or(own, s.databasesOfWorkingImage(svc, old, spec)); what != "" && name != restored {
				refusal := state.UndoOf(s.v, state.ServiceKey(s.name, name), svc).Refusal
				return strings.TrimSuffix("the new image of "+name+" may have migrated "+what+", and "+refusal, ", and ")
			}
		case spec.Update.FailureAction != manifest.ActionRollback:
			return name + " has failure_action: " + string(spec.Update.FailureAction)
		}
	}
	return s.expiredLease()
}

// canTakeBack reports whether a removed service was stopped for a successor that has all its data, and has run no new
// image on it.
func canTakeBack(d change.Deployment, old data.User) bool {
	return slices.ContainsFunc(d.Heirs(old), func(heir *manifest.Service) bool { return !migration.HasMigratedPredecessor(d, heir) })
}

// returnTo applies the stable release again, until the next change.
func (s *stackRun) returnTo(stable *state.Release, why state.Reason) {
	to := s.next.Stable
	if to == nil {
		to = &state.Applied{Revision: cmp.Or(s.giver().Stable, s.giver().Applied).Revision, Release: manifest.Hash(*stable)}
	}
	restarts := deployment.RestartRelocated(s.v, &s.next, *stable, s.now.Log)
	isAlreadyWritten := func(c state.Change) bool {
		planned := s.plannedService(strings.TrimPrefix(c.Key, s.name+"/"))
		return !s.v.Services.Ref(c.Key).Value.Equal(state.ForFormat(planned, s.v.Format))
	}
	if slices.ContainsFunc(restarts, isAlreadyWritten) { // a plan can write each service only once
		return
	}
	o := &s.next.Outcome
	if !deployment.IsUnfinishedRollback(*o) {
		// Only a pause keeps a stack from following a failed service.
		why.Cause.Keep = deployment.AdviseKeeping(s.v, &s.release.Stack, why, manifest.ActionPause)
		why.Message += deployment.NotUndone(s.v, s.name, s.next.Applied.Release, to.Release)
		deployment.Transition(o, deployment.Result{Kind: state.RolledBack, Why: why, To: to.Revision, IsUnfinished: true}, s.now.Log)
		s.addStep(plan.Step{Action: plan.ActRollback, Cause: plan.CauseRevision, Revision: to.Revision, Reason: why})
	}
	hooks := s.release.Stack.Hooks
	mayRunHook := hooks != nil && hooks.OnFailure != "" && deployment.PolicyDenial(&s.next).ID == ""
	if mayRunHook && s.rolloutResult(hooks.OnFailure) == turnWaits { // the failed release's hook runs first
		return
	}
	pinned := deployment.DescribeRollback(catalog.RolloutRolledback, s.name, *o)
	s.relocations = restarts
	if s.next.Stable == nil {
		s.relocations = append(s.relocations, state.Set(to.Release, *stable))
		s.next.Stable = to
	}
	deployment.Begin(&s.next, *to, state.Trigger{}, s.now.Log)
	s.next.Pinned = &pinned
}
