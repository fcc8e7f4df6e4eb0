package decide

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/retry"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a failed update that stays in Git from deciding the result of later commits.

// isUndoneEarlier reports whether an earlier deployment has ended without the update that Git has for a service.
func (s *stackRun) isUndoneEarlier(name string) bool {
	return deployment.IsUndoneEarlier(&s.next, name, s.release.Services[name])
}

// retryUndone tries the updates again that the applied commit may have fixed. It reports whether there are any, which
// leaves the services to the next plan.
func (s *stackRun) retryUndone() bool {
	due := retry.Due(s.v, &s.next)
	if len(due) == 0 {
		return false
	}
	s.relocations = retry.Begin(s.v, &s.next)
	why := plan.Reasonf(catalog.ReasonRevision, "retrying the rolled-back change of %s", state.ListSome(due))
	s.addStep(plan.Step{Action: plan.ActAccept, Cause: plan.CauseRevision, Revision: s.next.Applied.Revision, Reason: why})
	return true
}

// isRetrying reports whether such a retry of a service is under way.
func (s *stackRun) isRetrying(name string) bool {
	svc := cmp.Or(s.services[name], lookup.Service(s.v, state.ServiceKey(s.name, name)))
	return retry.IsUnderWay(&s.next, name, s.release.Services[name], svc)
}

// trackUndone records the updates that a rolled-back deployment has ended without. It forgets those that Git has
// changed, and those that a user retries. An automatic retry keeps them, so that its failure fails no other change.
func (s *stackRun) trackUndone() {
	isRolledBack := s.next.Outcome.Kind == state.RolledBack && !deployment.IsUnfinishedRollback(s.next.Outcome)
	if !isRolledBack && len(s.next.Undone) == 0 {
		return
	}
	if slices.ContainsFunc(s.names, s.isRetrying) {
		return
	}
	hasBad := func(name string) bool { return s.plannedService(name).Bad == s.release.Services[name] }
	if s.release.Stack.RollbackStack || !slices.ContainsFunc(s.names, hasBad) {
		s.next.Undone = nil
		return
	}
	var undone []state.Undone
	for _, name := range s.unappliedServices() {
		want := s.release.Services[name]
		at := slices.IndexFunc(s.next.Undone, func(u state.Undone) bool { return u.Service == name && u.Spec == want })
		if at >= 0 {
			undone = append(undone, s.next.Undone[at])
		} else if isRolledBack {
			undone = append(undone, state.Undone{Service: name, Spec: want, By: s.next.Outcome.Started})
		}
	}
	s.next.Undone = undone
}

// unappliedServices returns those that lack the spec of the applied release, and those that it has yet to remove.
func (s *stackRun) unappliedServices() []string {
	names := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool {
		return s.plannedService(name).Target == s.release.Services[name] || s.isFailureHook(name)
	})
	for key, e := range s.v.Services.Below(s.name + "/") {
		if name := key[len(s.name)+1:]; s.departureOf(name).AwaitsPruning() && !e.Value.Removing {
			names = append(names, name)
		}
	}
	return names
}

// storeWorkingRelease returns the hash of the applied release with the specs that run now, if that is a new mix of
// versions. Otherwise it returns "".
func (s *stackRun) storeWorkingRelease(kind state.OutcomeKind) string {
	isPartial := kind == state.Deployed && len(s.next.Undone) > 0 ||
		kind == state.RolledBack && len(deployment.StillNew(s.v, &s.next)) > 0
	if !isPartial {
		return ""
	}
	working := state.Release{Stack: s.release.Stack, Services: maps.Clone(s.release.Services)}
	for _, name := range s.unappliedServices() {
		delete(working.Services, name)
		if target := lookup.Service(s.v, state.ServiceKey(s.name, name)).Target; target != "" {
			working.Services[name] = target
		}
	}
	hash := manifest.Hash(working)
	if !s.v.Releases.Has(hash) {
		s.relocations = append(s.relocations, state.Set(hash, working))
	}
	return hash
}

// mayIgnore reports whether the update of a service goes ahead although that of one which it needs was undone. That is
// so if it comes from a later commit.
func (s *stackRun) mayIgnore(needed, name string) bool {
	return s.isUndoneEarlier(needed) && !s.isUndoneEarlier(name) && !s.isRetrying(needed)
}

// hasJustFailed reports whether the current deployment has rolled a service back.
func (s *stackRun) hasJustFailed(name string) bool {
	return s.plannedService(name).Bad == s.release.Services[name] && !s.isUndoneEarlier(name)
}
