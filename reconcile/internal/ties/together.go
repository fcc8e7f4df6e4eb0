package ties

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the stacks that went back together, and so return together.

// isUndoneBySite reports whether the version that Git wants of a stack was rolled back for the answer of a site.
func isUndoneBySite(v *state.View, s *state.Stack) bool {
	last, _ := deployment.Latest(s)
	hasEnded := last.Kind == state.RolledBack || last.Kind == state.Stalled
	isUndone := last.Kind == state.RolledBack || deployment.HasRolledBackAny(v, s)
	isForSite := last.Reason.ID == plan.ReasonRouteErrors || last.Reason.Cause.Site != "" // a 503 lasts until the deadline
	return hasEnded && isUndone && isForSite
}

// Companions returns the other stacks on the networks of one that were rolled back for a site while it failed, or by the
// commit that could not change it.
func Companions(v *state.View, s *state.Stack) (names []string) {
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

// HasFailedItself reports whether a stack went back because its own new task crashed or gave a wrong answer. The answer of
// a gateway is about its upstream.
func HasFailedItself(v *state.View, s *state.Stack) bool {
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
