package answers

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the sites that work when a deployment begins. It is evaluated by those alone.

// AwaitedBaseline returns until when a deployment that has just begun waits for the answers from before it, or zero.
func AwaitedBaseline(g *sites.Groups, e *state.Entry[state.Stack], now time.Time) time.Time {
	s := &e.Value
	until := e.At.Add(baselineWait)
	isAwaited := func(site *state.Site) bool {
		return site.Grade == state.SiteWorking && !site.Asked.After(s.Outcome.Started)
	}
	isNew := deployment.IsOpen(s) && now.Before(until)
	if isNew && slices.ContainsFunc(g.SitesOf(s.Name), isAwaited) && !deployment.HasBegun(g.View, s) {
		return until
	}
	return time.Time{}
}

// WorkingSites returns the next value of [state.Stack.Sites]. A deployment that supersedes another has begun already,
// and so keeps its set.
func WorkingSites(g *sites.Groups, s *state.Stack, now time.Time) state.WorkingSites {
	if s.Outcome.Kind == state.Deployed || s.Applied == nil {
		return state.WorkingSites{}
	}
	isRepair := s.Outcome.Kind == state.Stalled || len(s.History) > 0 && s.History[0].Kind == state.Stalled
	next := state.WorkingSites{IsInherited: s.Sites.IsInherited || isRepair || deployment.IsUnrestored(s)}
	if !deployment.IsOpen(s) && s.Outcome.Kind != state.Stalled {
		next.Except = s.Sites.Except
		return next
	}
	b := baseline{Groups: g, stack: s, now: now, isInherited: next.IsInherited, hasBegun: deployment.HasBegun(g.View, s)}
	all := g.SitesOf(s.Name)
	if len(all) == 0 {
		return state.WorkingSites{}
	}
	for _, site := range all {
		if b.hasFailedByItself(site) || b.hasFailedByOwner(site) {
			next.Except = append(next.Except, g.IDOf(site))
		}
	}
	slices.Sort(next.Except)
	return next
}

// wasFailing reports whether a site was failing when the deployment of a stack began, and has not worked since.
func wasFailing(g *sites.Groups, s *state.Stack, site *state.Site) bool {
	return slices.Contains(s.Sites.Except, g.IDOf(site))
}

// baseline is one run of WorkingSites.
type baseline struct {
	*sites.Groups
	stack       *state.Stack
	now         time.Time
	isInherited bool
	hasBegun    bool
}

// hasFailedByItself reports whether a site has failed before any open deployment changed something.
func (b *baseline) hasFailedByItself(site *state.Site) bool {
	if site.Grade != state.SiteFailing || !site.IsUnrelated || site.AddedBy == b.stack.Name {
		return false
	}
	isLateAnswer := !site.IsDown                      // a timeout arrives after the deployment has begun
	isUnstored := b.View.Format < state.PollingFormat // status also reads the log of an older leader
	return wasFailing(b.Groups, b.stack, site) || !b.isInherited && (!b.hasBegun || isLateAnswer || isUnstored)
}

// hasFailedByOwner reports whether an earlier deployment of a site's own stack has broken it. An ordinary restart does
// not count, because the site is about to work again.
func (b *baseline) hasFailedByOwner(site *state.Site) bool {
	owner := lookup.Stack(b.View, site.Stack)
	isUnanswered := deployment.IsOpen(owner) && !site.Asked.After(b.stack.Outcome.Started)
	switch {
	case owner.Name == b.stack.Name, site.IsUnrelated, site.Grade != state.SiteFailing && !isUnanswered:
		return false
	case b.hasBegun || b.isInherited:
		return wasFailing(b.Groups, b.stack, site)
	case owner.Outcome.Kind == state.Deployed, !deployment.StartOf(owner).Before(deployment.StartOf(b.stack)):
		return false
	}
	isOverdue := func(svc *state.Service) bool {
		return !svc.Started.Before(owner.Outcome.Started) && svc.Started.Add(deployment.NormalStart).Before(b.now)
	}
	return site.IsDown || deployment.HasRolledBackAny(b.View, owner) || lookup.HasService(b.View, owner.Name, isOverdue)
}
