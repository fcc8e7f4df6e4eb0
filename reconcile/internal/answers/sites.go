package answers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/sites"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides what the answers of sites mean for a deployment. It blames no change. A broken site's own stack
// goes back, or its changed proxy, or the only other open deployment on its networks. Several of those stall.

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

	databasesOf Databases
}

// Databases returns the keys of the databases that a service of a stack uses.
type Databases func(stack string, client *manifest.Service) []string

// CheckSites checks a deployment whose rollouts have ended, by the sites on its networks.
func CheckSites(g *sites.Groups, s *state.Stack, now time.Time, databasesOf Databases) Result {
	c := siteCheck{Groups: g, clock: clock{now: now}, stack: s, databasesOf: databasesOf}
	var own, others []*state.Site
	for _, site := range g.SitesOf(s.Name) {
		isOwn := c.ownerOf(site) == s.Name || site.AddedBy == s.Name && site.Good == ""
		isOwn = isOwn && (site.Answer != state.AnswerErrors || !site.IsUnrelated) // a single page that broke earlier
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
	if !slices.ContainsFunc(own, func(site *state.Site) bool { return !c.isOlder(site) }) {
		for _, site := range others {
			c.checkOther(site)
		}
	}
	c.out.Wake = c.wake
	return c.out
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
	isRetried := latest.IsRetry && deployment.IsOpen(own) && (own.Settled.IsZero() || !c.hasGoneBack(own))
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
		return other.Name != c.stack.Name && deployment.IsOpen(other) && isUnchecked && (deployment.WentBack(*other) || c.hasRolledBack(other))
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
	if site.Good == "" {
		return false
	}
	isChanging := c.stack.Removing || deployment.IsOpen(c.stack) && !c.hadFailedBefore(site)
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

// hadFailedBefore reports whether a site of another stack was failing when this deployment began, too long after the
// start of its own deployment for an ordinary restart, or after that had failed.
func (c *siteCheck) hadFailedBefore(site *state.Site) bool {
	owner := lookup.Stack(c.View, site.Stack)
	if owner.Outcome.Kind == state.Deployed || !deployment.StartOf(owner).Before(deployment.StartOf(c.stack)) {
		return false
	}
	began := c.firstRollout(c.stack)
	undone := c.firstRollback(owner)
	isOverdue := c.firstRollout(owner).Add(normalStartTime).Before(began) || !undone.IsZero() && undone.Before(began)
	return isOverdue && site.FailingSince.Before(began.Add(undoTime))
}

// firstRollback returns when a deployment began to go back, or zero.
func (c *siteCheck) firstRollback(s *state.Stack) (first time.Time) {
	if deployment.WentBack(*s) {
		return s.Outcome.Started
	}
	for _, e := range c.View.Services.Below(s.Name + "/") {
		if deployment.HasJustFailed(s, &e.Value) {
			first = plan.Earlier(first, e.Value.Started)
		}
	}
	return first
}

// firstRollout returns when a deployment began to change a service.
func (c *siteCheck) firstRollout(s *state.Stack) (first time.Time) {
	for _, e := range c.View.Services.Below(s.Name + "/") {
		if at := e.Value.Started; at.After(s.Outcome.Started) {
			first = plan.Earlier(first, at)
		}
	}
	return cmp.Or(first, s.Outcome.Started)
}

func isStalledBySite(o *state.Outcome) bool {
	return o.Kind == state.Stalled && o.Reason.ID == plan.ReasonRouteErrors
}

// isOlder reports whether a site was failing before this deployment, and not because an earlier one of the stack stalled.
func (c *siteCheck) isOlder(site *state.Site) bool {
	hasStalled := c.stack.Outcome.Kind == state.Stalled || deployment.IsUnrestored(c.stack) || site.AddedBy == c.stack.Name
	for _, o := range c.stack.History {
		if hasStalled = hasStalled || o.Kind == state.Stalled; o.Kind == state.Deployed {
			break
		}
	}
	return site.IsUnrelated && !hasStalled && site.FailingSince.Before(c.firstRollout(c.stack).Add(undoTime))
}

// fail makes a site fail the deployment, once its failure is confirmed. With rivals, it is not undone.
func (c *siteCheck) fail(site *state.Site, rivals []string) {
	isNewer := func(s *state.Stack) bool { return deployment.IsOpen(s) && !site.Confirmed.After(s.Outcome.Started) }
	isConfirmed := site.Confirmed.After(c.stack.Settled) && !slices.ContainsFunc(c.ActiveStacksOf(site), isNewer)
	if !isConfirmed && c.wait() || c.isOlder(site) { // the deployment may be about to repair it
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
	c.out.Failure = Describe(c.out.Site, c.stack.Name)
}

// checkOther handles a broken site of another stack, which has the first turn.
func (c *siteCheck) checkOther(site *state.Site) {
	if c.crashesByItself(lookup.Stack(c.View, site.Stack)) {
		return
	}
	if site.IsUnrelated || !deployment.IsOpen(c.stack) { // it has stalled for this one, or is being removed
		c.fail(site, nil)
		return
	}
	var rivals []string
	for _, other := range c.StacksOf(site) {
		isOpen := deployment.IsOpen(other) && !change.IsKept(other)
		hasStalled := other.Outcome.Kind == state.Stalled && !other.Outcome.Ended.Before(c.stack.Outcome.Started)
		isBystander := other.Outcome.Reason.Cause.Code == state.CauseOtherStack
		switch {
		case other.Name == c.stack.Name:
		case site.Stack != c.stack.Name && (c.awaitsFirstDeployment(other) || hasStalled && !isBystander && c.staysBroken(other, site)):
			return
		case isOpen && other.Name == c.ownerOf(site) && (other.Settled.IsZero() || !c.hasGoneBack(other)):
			c.wait()
			return
		case c.hasGoneBack(other) || areTied(c.stack, other):
		case c.stack.Outcome.IsRetry: // it has failed before, so it goes back whatever else has changed
		case isOpen && deployment.HasBegun(c.View, other), hasStalled && isBystander:
			rivals = append(rivals, other.Name)
		}
	}
	c.fail(site, rivals)
}

// awaitsFirstDeployment reports whether another stack cannot be deployed before this new one.
func (c *siteCheck) awaitsFirstDeployment(other *state.Stack) bool {
	return c.stack.Stable == nil && slices.Contains(lookup.Applied(c.View, other.Name).Stack.DependsOn, c.stack.Name)
}

// staysBroken reports whether a stalled stack still runs the version that has broken a site, or one that does not serve.
func (c *siteCheck) staysBroken(other *state.Stack, site *state.Site) bool {
	if other.Name == site.Stack && isStalledBySite(&other.Outcome) {
		return !c.hasGoneBack(other)
	}
	return slices.ContainsFunc(lookup.Applied(c.View, other.Name).Names(), func(name string) bool {
		key := state.ServiceKey(other.Name, name)
		svc := lookup.Service(c.View, key)
		isNew := svc.Bad == "" && !deployment.WentBack(*other) && !c.View.ServiceSpec(svc.Target).Job()
		return isNew && svc.Stable != "" && deployment.HasFailed(svc) && !isServing(c.View, key, svc.Failed)
	})
}

// areTied reports whether two stacks are parts of one change, and go back together.
func areTied(a, b *state.Stack) bool {
	return slices.Contains(lookup.Ties(a).Follows, b.Name) || slices.Contains(lookup.Ties(b).Follows, a.Name)
}

// hasGoneBack reports whether all of a stack's deployment has been rolled back.
func (c *siteCheck) hasGoneBack(s *state.Stack) bool {
	return deployment.WentBack(*s) || s.Stable != nil && c.hasRolledBack(s) && len(deployment.StillNew(c.View, s)) == 0
}

func (c *siteCheck) hasRolledBack(s *state.Stack) bool {
	return lookup.HasService(c.View, s.Name, func(svc *state.Service) bool { return deployment.HasJustFailed(s, svc) })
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
	why := plan.Reasonf(plan.ReasonRouteErrors, "%s", site.Describe())
	why.Cause = state.Cause{Summary: why.Message, Site: site.URL}
	if site.Answer == state.AnswerErrors { // the path is not for the public
		why.Cause.Summary = "requests of clients fail"
	} else if site.Good != "" {
		why.Message += " (before: " + string(site.Good) + ")"
	}
	if site.Answer == state.AnswerNoRoute && site.Proxy != "" {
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

// Outage returns why a site of a stack is down, and since when. A service without a task reports that itself.
func Outage(v *state.View, stack string, all []state.Site) (why state.Reason, since time.Time) {
	for _, site := range all {
		isDown := site.IsDown && site.Grade == state.SiteFailing && site.Answer != state.AnswerNoTask
		if isDown && isServing(v, state.ServiceKey(stack, site.Service), nil) {
			return Describe(&site, stack), site.FailingSince
		}
	}
	return why, since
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
