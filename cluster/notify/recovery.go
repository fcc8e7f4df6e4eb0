package notify

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says when a problem of a stack has ended. That its concern has gone is not enough: it may have merged with
// another one, or lack its evidence for a moment.

// stackPrefix starts the subjects that have only the [doubts] of a stack.
const stackPrefix = "stack/"

// errorMemory is how long a route counts as failing without further requests. Nodes renew their record twice as often.
const errorMemory = 30 * time.Second

// doubts are the reasons not to send the recovery of a stack's problem yet.
type doubts struct {
	isBroken    bool // it is Stalled, or a site fails
	isDown      bool // a service is, perhaps with its node
	isDeploying bool // also while it rolls back
	isUnproven  bool // a service is stopped or starting, or a site has yet to answer after a restart
	isUnasked   bool // a site cannot be requested now
	isReturning bool // a site has not answered since its service was stopped
	hasLostSite bool // see [hasLostSite]
}

func doubtsOf(s *reconcile.StackStatus, result *api.Verdict, concerns []api.Concern, now time.Time) doubts {
	hasErrors := !s.LastErrors.IsZero() && now.Sub(s.LastErrors) < errorMemory
	isDown := func(c api.Concern) bool { return c.Stack == s.Name && c.Severity == api.SeverityCritical }
	isStopped := func(svc reconcile.ServiceStatus) bool { return svc.Reason.ID == api.ReasonStopped }
	isUnasked := func(site state.Site) bool {
		isUnreachable := site.Answer == state.AnswerNoTask || site.Answer == state.AnswerUnknown
		return isUnreachable || site.Answer == state.AnswerIdle && s.Health != reconcile.Healthy
	}
	isReturning := func(site state.Site) bool {
		shouldServe := slices.ContainsFunc(s.Services, func(svc reconcile.ServiceStatus) bool {
			return svc.Name == site.Service && svc.Desired > 0 && !svc.Asleep
		})
		return shouldServe && site.Good != "" && (site.Answer == state.AnswerIdle || site.Answer == state.AnswerNoTask)
	}
	return doubts{
		isBroken:    result.Applied == api.EndStalled || hasErrors || hasFailingSite(s),
		isDown:      slices.ContainsFunc(concerns, isDown),
		isDeploying: result.Applied == "" && !s.Outcome.Started.IsZero(),
		isUnproven:  s.Health == reconcile.Progressing || result.IsConfirming || slices.ContainsFunc(s.Services, isStopped),
		isUnasked:   slices.ContainsFunc(s.Sites, isUnasked),
		hasLostSite: hasLostSite(s),
		isReturning: slices.ContainsFunc(s.Sites, isReturning),
	}
}

// hasLostSite reports whether a site that has worked is now doubted, or an invalid rule leaves a service without one.
// Each has a warning of its own.
func hasLostSite(s *reconcile.StackStatus) bool {
	isDoubted := func(site state.Site) bool {
		return site.Good != "" && site.Grade == state.SiteDoubted && !site.IsOutside
	}
	leavesNoSite := func(p manifest.Problem) bool {
		isProxied := func(site state.Site) bool { return site.Service == p.Service && site.Proxy != "" }
		return p.Rule == reconcile.ReasonInvalidRule && !slices.ContainsFunc(s.Sites, isProxied)
	}
	return slices.ContainsFunc(s.Sites, isDoubted) || slices.ContainsFunc(s.Problems, leavesNoSite)
}

// endsWithoutRecovery reports whether an outage has only turned into a warning. It must end, or the next one would not be sent.
func (o observation) endsWithoutRecovery(s signal, open *problem) bool {
	hasOutageEnded := s.problem == nil && open != nil && open.Kind == kindDegraded
	return hasOutageEnded && o[stackPrefix+open.Stack].doubts.hasLostSite
}

func hasFailingSite(s *reconcile.StackStatus) bool {
	return slices.ContainsFunc(s.Sites, func(site state.Site) bool { return site.Grade == state.SiteFailing })
}

// holdsRecovery reports whether the end of a problem must wait. n is the problem, or its queued recovery.
func (o observation) holdsRecovery(subject string, n *notification) bool {
	d := o[stackPrefix+n.Stack].doubts
	mayNotWork := d.isBroken || d.isDown || d.isDeploying
	switch {
	case strings.HasPrefix(subject, "blocked/"):
		return mayNotWork
	case !strings.HasPrefix(subject, noticePrefix):
		return mayNotWork || d.isUnproven || d.isReturning
	case strings.HasPrefix(n.Reason, "site."):
		return mayNotWork || d.isUnproven || d.isUnasked
	}
	return d.isBroken
}

// outageWait is how long a stall waits for the outage of a failing site, which then reports both.
const outageWait = time.Minute

// deferStall withholds a stall that is about to become an outage with the same cause.
func (o observation) deferStall(s *reconcile.StackStatus, result *api.Verdict, now time.Time) {
	isOfSite := result.Applied == api.EndStalled && s.Outcome.Reason.Cause.Site != ""
	p := o["blocked/"+s.Name].problem
	if isOfSite && p != nil && p.Reason == s.Outcome.Reason.ID && now.Sub(s.Outcome.Ended) < outageWait {
		o["blocked/"+s.Name] = signal{unsettled: true}
	}
}

// resolvedPrefix starts the title of a notice's recovery.
const resolvedPrefix = "Resolved: "

// mayBeOutsideNote reports whether 0.8.0 has stored a problem of a site. It also sent the note of an outside upstream.
func (p *problem) mayBeOutsideNote() bool {
	return p.Reason == api.ReasonSiteUnproven && p.Recovery == resolvedPrefix+p.Title
}
