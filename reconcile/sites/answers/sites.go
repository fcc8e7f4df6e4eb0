package answers

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides what the answers of sites mean for a deployment. It blames no change. A broken site's own stack
// goes back, or its changed proxy, or the only other open deployment that may be the cause. Several of those stall, and
// so does one that the site does not need.

// Result is the result of [CheckSites].
type Result struct {
	Answer
	Site      *state.Site // the one that fails
	HasBroken bool        // a site worked before this deployment, and is not known to work now
	MustUndo  bool        // it is this stack's turn to go back
	Rivals    []string    // the other deployments that may have broken the site
	Wake      time.Time   // when to check again, or zero
}

// siteCheck is one run of CheckSites.
type siteCheck struct {
	*sites.Groups
	clock
	stack *state.Stack
	out   Result

	needs  sites.Needs
	needed map[*state.Site][]string // see [sites.Needs.Stacks]
}

// CheckSites checks a deployment whose rollouts have ended, by the sites on its networks.
func CheckSites(g *sites.Groups, s *state.Stack, now time.Time, databasesOf sites.Databases) Result {
	c := siteCheck{Groups: g, clock: clock{now: now}, stack: s, needed: map[*state.Site][]string{}}
	c.needs = sites.Needs{Groups: g, DatabasesOf: databasesOf}
	var own, others []*state.Site
	for _, site := range g.SitesOf(s.Name) {
		isOwn := c.isOwn(site)
		mayHaveBroken := c.mayHaveBroken(site)
		switch {
		case site.IsOutside, !isOwn && !mayHaveBroken:
			continue
		case !site.Asked.After(s.Settled), mayHaveBroken && c.awaitsOthers(site):
			c.wait()
		case site.Grade != state.SiteFailing:
			continue
		case isOwn:
			own = append(own, site)
		default:
			others = append(others, site)
		}
		c.out.HasBroken = c.out.HasBroken || mayHaveBroken
	}
	slices.SortStableFunc(own, func(a, b *state.Site) int { return len(a.Proxy) - len(b.Proxy) }) // the task tells more
	for _, site := range own {
		c.fail(site, nil)
	}
	if !slices.ContainsFunc(own, func(site *state.Site) bool { return !wasFailing(g, s, site) }) {
		c.checkOthers(others)
	}
	c.out.Wake = c.wake
	return c.out
}

func (c *siteCheck) isOwn(site *state.Site) bool {
	isOlderPage := site.Answer == state.AnswerErrors && site.IsUnrelated // a single one that broke earlier
	isAdded := site.AddedBy == c.stack.Name && site.Good == ""
	return !isOlderPage && (isAdded || c.ownerOf(site) == c.stack.Name)
}

// ownerOf returns the stack that goes back first for a site: its own, or that of a proxy which is being deployed, if the
// proxy has no task or the site's own task still answers. An automatic retry has failed before, and so comes first.
func (c *siteCheck) ownerOf(site *state.Site) string {
	proxy := lookup.Stack(c.View, lookup.StackName(site.Proxy))
	isBroken := site.Grade == state.SiteFailing && site.Good != "" && !site.IsUnrelated
	answersDirectly := func(o *state.Site) bool { return o.URL == site.URL && o.Proxy == "" && o.Grade == state.SiteWorking }
	if !isBroken || !deployment.IsOpen(proxy) {
		return site.Stack
	}
	own := lookup.Stack(c.View, site.Stack)
	latest, _ := deployment.Latest(own)
	isRetried := latest.IsRetry && deployment.IsOpen(own) && !c.hasFinishedRollback(own)
	if site.Answer == state.AnswerNoTask || !isRetried && slices.ContainsFunc(c.SitesOf(site.Stack), answersDirectly) {
		return proxy.Name
	}
	return site.Stack
}

// awaitsOthers reports whether a site must answer again, because another stack is going back. This deployment may not
// work without what that one had.
func (c *siteCheck) awaitsOthers(site *state.Site) bool {
	isReturning := func(svc *state.Service) bool { return deployment.IsRollingOut(svc.Step) && !change.WasHandedOver(svc) }
	isGoingBack := func(other *state.Stack) bool {
		if change.IsKept(other) {
			hasLostSuccessor := other.Waits != nil || site.Answer == state.AnswerIdle
			isUnchecked := !site.Asked.After(sites.KeptSince(c.View, other))
			return hasLostSuccessor && (isUnchecked || lookup.HasService(c.View, other.Name, isReturning))
		}
		isUnchecked := other.Settled.IsZero() || !site.Asked.After(other.Settled)
		return other.Name != c.stack.Name && deployment.IsOpen(other) && isUnchecked && deployment.HasRolledBackAny(c.View, other)
	}
	return deployment.IsOpen(c.stack) && !deployment.WentBack(*c.stack) && slices.ContainsFunc(c.ActiveStacksOf(site), isGoingBack)
}

// wait keeps the deployment open, and reports whether there is time left for that.
func (c *siteCheck) wait() bool {
	hasTime := !c.hasPassed(c.stack.Settled.Add(AnswerWatch))
	c.out.IsPending = c.out.IsPending || hasTime
	return hasTime
}

// mayHaveBroken reports whether a site worked before the deployment, or before one that has stalled for it.
func (c *siteCheck) mayHaveBroken(site *state.Site) bool {
	if site.Good == "" || site.Grade == state.SiteFailing && wasFailing(c.Groups, c.stack, site) {
		return false
	}
	isChanging := c.stack.Removing || deployment.IsOpen(c.stack)
	if site.Grade != state.SiteFailing || !site.IsUnrelated && isChanging {
		return true
	}
	for _, o := range append([]state.Outcome{c.stack.Outcome}, c.stack.History...) {
		switch {
		case isStalledBySite(&o) && site.FailingSince.Before(o.Ended) && o.Reason.Cause.Site == site.URL:
			return true
		case o.Kind == state.Deployed:
			return false
		}
	}
	return false
}

func isStalledBySite(o *state.Outcome) bool {
	return o.Kind == state.Stalled && (o.Reason.ID == catalog.RouteErrors || o.Reason.ID == catalog.SiteAwaited)
}

// fail makes a site fail the deployment, once its failure is confirmed. With rivals, it is not undone.
func (c *siteCheck) fail(site *state.Site, rivals []string) {
	isConfirmed := c.isConfirmed(site)
	if !isConfirmed && c.wait() || wasFailing(c.Groups, c.stack, site) { // the deployment may be about to repair it
		return
	}
	mustUndo := isConfirmed && len(rivals) == 0 && site.Good != "" && !site.IsUnrelated && deployment.IsOpen(c.stack)
	if c.out.Site == nil || mustUndo && !c.out.MustUndo {
		c.out.Site = site
		c.out.MustUndo = mustUndo
		c.out.Rivals = rivals
	}
	if mustUndo && !c.hasPassed(site.Confirmed.Add(undoTime)) { // if it cannot go back, another stack may
		c.out.IsPending = true
		return
	}
	c.out.Failure = describeWithLog(c.View, c.out.Site, c.stack.Name)
}

// isConfirmed reports whether the failure of a site has outlasted all open deployments.
func (c *siteCheck) isConfirmed(site *state.Site) bool {
	isNewer := func(s *state.Stack) bool { return deployment.IsOpen(s) && !site.Confirmed.After(s.Outcome.Started) }
	return site.Confirmed.After(c.stack.Settled) && !slices.ContainsFunc(c.ActiveStacksOf(site), isNewer)
}

// isServing reports whether a service has a ready task that gets traffic, other than some.
func isServing(v *state.View, key string, except []string) bool {
	svc, _ := v.Services.Get(key)
	return slices.ContainsFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool {
		isAdmitted := !slices.Contains(svc.Value.Withheld, t.Gen) && !slices.Contains(except, t.ID)
		return t.Desired == state.DesiredRun && imagecheck.ReportOf(v, &t.Task).Ready() && isAdmitted
	})
}

// Describe returns the failure of a site as a reason of a stack.
func Describe(site *state.Site, stack string) state.Reason {
	why := plan.Reasonf(catalog.RouteErrors, "%s", site.Describe())
	why.Cause = state.Cause{Summary: why.Message, Site: site.URL}
	if site.Answer == state.AnswerErrors { // the path is not for the public
		why.Cause.Summary = "requests of clients fail"
	} else if site.Good != "" {
		why.Message += " (before: " + string(site.Good) + ")"
	}
	if isRefusedByProxy(site) {
		why.Message += ", for a reason that " + site.Proxy + " may have logged"
	}
	if site.Stack != stack {
		why.Cause.Code = state.CauseOtherStack
		return why.Restate("a site of stack %s fails: %s", site.Stack, why.Message)
	}
	why.Cause.Service = site.Service
	why.Cause.Task = site.Task
	return why
}

func isRefusedByProxy(site *state.Site) bool {
	return site.Answer == state.AnswerNoRoute && site.Proxy != ""
}

// describeWithLog is like [Describe], but blames the proxy's task if the request has not passed it.
func describeWithLog(v *state.View, site *state.Site, stack string) state.Reason {
	why := Describe(site, stack)
	if !isRefusedByProxy(site) || site.Stack != stack {
		return why
	}
	for id, t := range v.TasksOf(site.Proxy) {
		if t.Value.Desired == state.DesiredRun {
			why.Cause.Task = id
		}
	}
	return why
}

// Outage says why a site of a service is down, and since when.
type Outage struct {
	Why   state.Reason
	Since time.Time
	// StoppedNeed names a service that the site needs, if a user has stopped that. The status sets it.
	StoppedNeed string
}

// Outages returns one for each service of a stack whose site is down. A service without a task reports that itself.
func Outages(v *state.View, stack string, all []state.Site) (found []Outage) {
	for _, site := range all {
		isDown := site.IsDown && site.Grade == state.SiteFailing && site.Answer != state.AnswerNoTask
		isFound := slices.ContainsFunc(found, func(o Outage) bool { return o.Why.Cause.Service == site.Service })
		if isDown && !isFound && isServing(v, state.ServiceKey(stack, site.Service), nil) {
			found = append(found, Outage{Why: describeWithLog(v, &site, stack), Since: site.FailingSince})
		}
	}
	return found
}

// ChangedStacks returns the stacks whose decisions may depend on the sites that have changed after an index.
func ChangedStacks(v *state.View, after uint64) (stacks []string) {
	if !state.Sites.Changed(v, after) {
		return nil
	}
	for name, e := range v.Stacks.All() {
		if kind := e.Value.Outcome.Kind; kind == "" || kind == state.Stalled || e.Value.Removing || e.Value.Ties != nil {
			stacks = append(stacks, name)
		}
	}
	keys, _ := v.Since(after, "records")
	for _, key := range keys { // see WaivedCheck
		if name, isSite := strings.CutPrefix(key, state.Sites.Key("")); isSite {
			stacks = append(stacks, lookup.StackName(name))
		}
	}
	return stacks
}
