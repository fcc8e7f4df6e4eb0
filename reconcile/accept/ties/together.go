package ties

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the stacks that went back together, and so return together.

// isUndoneBySite reports whether the version that Git wants of a stack was rolled back for the answer of a site.
func isUndoneBySite(v *state.View, s *state.Stack) bool {
	last, _ := deployment.Latest(s)
	hasEnded := last.Kind == state.RolledBack || last.Kind == state.Stalled
	isUndone := last.Kind == state.RolledBack || deployment.HasRolledBackAny(v, s)
	isForSite := last.Reason.ID == catalog.RouteErrors || last.Reason.Cause.Site != "" // a 503 lasts until the deadline
	return hasEnded && isUndone && isForSite
}

// Companions returns the other stacks that a retry of one deploys again.
func Companions(v *state.View, s *state.Stack) []string {
	names := slices.Compact(slices.Sorted(slices.Values(append(undoneWith(v, s), failedWithoutSuccessor(v, s)...))))
	return slices.DeleteFunc(names, func(name string) bool { return IsPinnedByUser(lookup.Stack(v, name)) })
}

// Returning returns the companions that a commit's change to a stack deploys again. It leaves out those that failed
// themselves while they lacked nothing: only their own change, or a user, tries them again.
func Returning(v *state.View, s *state.Stack) []string {
	names := slices.DeleteFunc(undoneWith(v, s), func(name string) bool { return hasFailedItself(v, lookup.Stack(v, name)) })
	return append(names, failedWithoutSuccessor(v, s)...)
}

// failedWithoutSuccessor returns the other stacks that failed in the same commit as a new service of s, and for which a
// leaving service is kept. They may have failed only for lack of the new one: nginx exits if a name does not resolve.
func failedWithoutSuccessor(v *state.View, s *state.Stack) (names []string) {
	if !hasFailedNewService(v, s) {
		return nil
	}
	own, _ := deployment.Latest(s)
	for name := range v.Stacks.All() {
		awaited := lookup.Ties(lookup.Stack(v, name)).Awaits
		if name != s.Name && !slices.Contains(awaited, s.Name) {
			continue
		}
		for _, other := range awaited {
			last, _ := deployment.Latest(lookup.Stack(v, other))
			if other != s.Name && last.Kind == state.RolledBack && last.Revision == own.Revision {
				names = append(names, other)
			}
		}
	}
	return names
}

func hasFailedNewService(v *state.View, s *state.Stack) bool {
	own, _ := deployment.Latest(s)
	hasFailed := own.Kind == state.RolledBack || own.Kind == state.Stalled
	if !hasFailed || own.Reason.ID == catalog.StackTied {
		return false
	}
	isNewStack := len(lookup.Release(v, s.Stable).Services) == 0
	return isNewStack || lookup.HasService(v, s.Name, func(svc *state.Service) bool {
		return svc.Stable == "" && deployment.HasFailed(svc)
	})
}

// undoneWith returns the other stacks on the networks of one that were rolled back for a site while it failed, or by the
// commit that could not change it.
func undoneWith(v *state.View, s *state.Stack) (names []string) {
	own, _ := deployment.Latest(s)
	hasFailed := own.Kind == state.RolledBack || own.Kind == state.Stalled
	isWithheld := s.Wanted.Decision != state.DecisionAccepted
	if !hasFailed && !isWithheld {
		return nil
	}
	var index routes.Index
	for name := range v.Stacks.All() {
		other := lookup.Stack(v, name)
		if name == s.Name || other.Source != s.Source || !isUndoneBySite(v, other) {
			continue
		}
		last, _ := deployment.Latest(other)
		isConcurrent := hasFailed && !own.Ended.Before(last.Started) && !own.Started.After(last.Ended)
		isRelated := s.Stable == nil || s.Ties != nil || other.Ties != nil || index.IsBehind(v, s, other)
		if (isConcurrent || isWithheld && s.Wanted.Revision == last.Revision) && isRelated {
			names = append(names, name)
		}
	}
	return names
}

// UndoneFor returns the stack itself if it was rolled back for a site, and otherwise those that were for one of its sites.
func UndoneFor(v *state.View, stack string) (names []string) {
	if isUndoneBySite(v, lookup.Stack(v, stack)) {
		return []string{stack}
	}
	urls := map[string]bool{}
	for _, e := range state.Sites.Below(v, stack+"/") {
		urls[e.Value.URL] = true
	}
	for name := range v.Stacks.All() {
		s := lookup.Stack(v, name)
		last, _ := deployment.Latest(s)
		isConcerned := urls[last.Reason.Cause.Site] && s.Source == lookup.Stack(v, stack).Source
		if isConcerned && isUndoneBySite(v, s) {
			names = append(names, name)
		}
	}
	return names
}

// hasFailedItself reports whether a stack went back because its own new task crashed or gave a wrong answer. The answer of
// a gateway is about its upstream.
func hasFailedItself(v *state.View, s *state.Stack) bool {
	last, _ := deployment.Latest(s)
	for _, e := range state.Sites.Below(v, s.Name+"/") {
		answer := e.Value.Rejected
		isOfGateway := answer == "502" || answer == "504" || answer == state.AnswerCutOff || answer == state.AnswerNoRoute
		if e.Value.URL == last.Reason.Cause.Site && e.Value.Proxy == "" && isOfGateway {
			return false
		}
	}
	return last.Reason.Cause.Code != state.CauseOtherStack && lookup.HasService(v, s.Name, func(svc *state.Service) bool {
		return deployment.HasJustFailed(s, svc) && !svc.Along
	})
}
