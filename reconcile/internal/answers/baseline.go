package answers

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides how long a deployment waits for its sites before it changes anything.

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

// AwaitedRecovery returns why and until when a deployment waits for a site that its first request found down, or zero
// values. A job may get only one attempt, which must not meet a database that is starting after a reboot. All
// deployments on the job's networks wait, so that they keep their order.
func AwaitedRecovery(g *sites.Groups, s *state.Stack, now time.Time) (state.Reason, time.Time) {
	began := s.Outcome.Started
	until := began.Add(normalStartTime)
	if !deployment.IsOpen(s) || s.Pinned != nil || !now.Before(until) {
		return state.Reason{}, time.Time{}
	}
	all := g.SitesOf(s.Name)
	at := slices.IndexFunc(all, func(site *state.Site) bool {
		isSilent := site.Grade == state.SiteWorking && !site.Asked.After(began)
		hasJustFailed := site.Grade == state.SiteFailing && site.Good != "" && site.FailingSince.After(began)
		return isSilent || hasJustFailed && !site.IsDown
	})
	isUnderWay := func(other *state.Stack) bool { // the site may then need this deployment
		isOfCommit := other.Outcome.Started.After(began.Add(-time.Second))
		isRollingOut := func(svc *state.Service) bool {
			return deployment.IsRollingOut(svc.Step) || !svc.Started.Before(began)
		}
		return isOfCommit && deployment.HasBegun(g.View, other) || lookup.HasService(g.View, other.Name, isRollingOut)
	}
	if at < 0 || slices.ContainsFunc(g.ActiveStacksOf(all[at]), isUnderWay) {
		return state.Reason{}, time.Time{}
	}
	job := findPendingJob(g.View, g.ActiveStacksOf(all[at]))
	if job == "" {
		return state.Reason{}, time.Time{}
	}
	return plan.Reasonf(plan.ReasonWaiting, "the job %s waits until %s answers", job, all[at].URL), until
}

// findPendingJob returns the key of a job that one of some stacks is about to run, or "".
func findPendingJob(v *state.View, stacks []*state.Stack) string {
	for _, s := range stacks {
		if !deployment.IsOpen(s) {
			continue
		}
		release := lookup.Release(v, s.Applied)
		for _, name := range release.Names() {
			key := state.ServiceKey(s.Name, name)
			isDue := lookup.Service(v, key).Target != release.Services[name] && !deployment.IsFailureHook(release, name)
			if isDue && deployment.IsOneTimeJob(v.FindSpec(release.Services[name])) {
				return key
			}
		}
	}
	return ""
}
