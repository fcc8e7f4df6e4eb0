package answers

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/sites"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides what the answers of sites mean for a deployment. It blames no change. A broken site's own stack
// goes back first, and then the other open deployments on its networks.

// Result is the result of [CheckSites].
type Result struct {
	Answer
	Site      *state.Site // the one that fails
	HasBroken bool        // a site worked before this deployment, and is not known to work now
	MustUndo  bool        // it is this stack's turn to go back
	Giver     string      // another stack of the commit, whose removals have yet to be checked
	Wake      time.Time   // when to check again, or zero
}

// siteCheck is one run of CheckSites.
type siteCheck struct {
	*sites.Groups
	clock
	stack *state.Stack
	out   Result
}

// CheckSites checks a deployment whose rollouts have ended, by the sites on its networks.
func CheckSites(g *sites.Groups, s *state.Stack, now time.Time) Result {
	c := siteCheck{Groups: g, clock: clock{now: now}, stack: s}
	var own, others []*state.Site
	for _, site := range g.SitesOf(s.Name) {
		isOwn := c.ownerOf(site) == s.Name || site.AddedBy == s.Name && site.Good == ""
		isOwn = isOwn && (site.Answer != state.AnswerErrors || !site.IsUnrelated) // a single page that broke earlier
		mayHaveBroken := c.mayHaveBroken(site)
		switch {
		case !isOwn && !mayHaveBroken:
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
		c.fail(site)
	}
	if len(own) == 0 && len(others) > 0 {
		c.checkOthers(others)
	}
	c.out.Wake = c.wake
	return c.out
}

// ownerOf returns the stack that goes back first for a site: its own, or that of a proxy which is being deployed, if the
// proxy has no task or the site's own task still answers.
func (c *siteCheck) ownerOf(site *state.Site) string {
	proxy := lookup.Stack(c.View, lookup.StackName(site.Proxy))
	isBroken := site.Grade == state.SiteFailing && site.Good != "" && !site.IsUnrelated
	answersDirectly := func(o *state.Site) bool { return o.URL == site.URL && o.Proxy == "" && o.Grade == state.SiteWorking }
	if !isBroken || !deployment.IsOpen(proxy) {
		return site.Stack
	}
	if site.Answer == state.AnswerNoTask || slices.ContainsFunc(c.SitesOf(site.Stack), answersDirectly) {
		return proxy.Name
	}
	return site.Stack
}

// awaitsOthers reports whether a site must answer again, because another stack is going back or has removed something.
// This deployment may not work without what that one had. A removal is also the first thing to be undone.
func (c *siteCheck) awaitsOthers(site *state.Site) (awaits bool) {
	if !deployment.IsOpen(c.stack) || deployment.WentBack(*c.stack) {
		return false
	}
	isReturning := func(svc *state.Service) bool { return deployment.IsRollingOut(svc.Step) && !change.WasHandedOver(svc) }
	for _, other := range c.ActiveStacksOf(site) {
		isUnchecked := other.Settled.IsZero() || !site.Asked.After(other.Settled)
		switch {
		case other.Name == c.stack.Name:
		case change.IsKept(other):
			hasLostSuccessor := other.Waits != nil || site.Answer == state.AnswerIdle
			awaits = awaits || hasLostSuccessor && lookup.HasService(c.View, other.Name, isReturning)
		case !deployment.IsOpen(other):
		case deployment.WentBack(*other), c.hasRolledBack(other):
			awaits = awaits || isUnchecked
		case other.Ties == nil || !slices.Contains(other.Ties.Awaits, c.stack.Name):
		case !other.Ties.IsReleased:
			c.out.Giver = other.Name
		default:
			hasRemoved := c.stack.Ties != nil && c.stack.Ties.IsReleased && len(c.stack.Ties.Awaits) > 0
			awaits = awaits || isUnchecked || site.Grade == state.SiteFailing && !hasRemoved
		}
	}
	return awaits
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
// start of its own deployment for an ordinary restart.
func (c *siteCheck) hadFailedBefore(site *state.Site) bool {
	owner := lookup.Stack(c.View, site.Stack)
	if owner.Outcome.Kind == state.Deployed || !deployment.StartOf(owner).Before(deployment.StartOf(c.stack)) {
		return false
	}
	began := c.firstRollout(c.stack)
	isOverdue := c.firstRollout(owner).Add(normalStartTime).Before(began) || c.hasRolledBack(owner) || deployment.WentBack(*owner)
	return isOverdue && site.FailingSince.Before(began.Add(undoTime))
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

// fail makes a site fail the deployment, once its failure is confirmed.
func (c *siteCheck) fail(site *state.Site) {
	isNewer := func(s *state.Stack) bool { return deployment.IsOpen(s) && !site.Confirmed.After(s.Outcome.Started) }
	isConfirmed := site.Confirmed.After(c.stack.Settled) && !slices.ContainsFunc(c.ActiveStacksOf(site), isNewer)
	if !isConfirmed && c.wait() {
		return
	}
	mustUndo := isConfirmed && site.Good != "" && !site.IsUnrelated && deployment.IsOpen(c.stack)
	if c.out.Site == nil || mustUndo && !c.out.MustUndo {
		c.out.Site = site
		c.out.MustUndo = mustUndo
	}
	if mustUndo && !c.hasPassed(site.Confirmed.Add(undoTime)) { // if it cannot go back, another stack may
		c.out.IsPending = true
		return
	}
	c.out.Failure = Describe(c.out.Site, c.stack.Name)
}

// checkOthers handles the broken sites of other stacks, which have the first turn.
func (c *siteCheck) checkOthers(broken []*state.Site) {
	for _, site := range broken {
		if site.IsUnrelated || !deployment.IsOpen(c.stack) { // it has stalled for this one, or is being removed
			c.fail(site)
			return
		}
	}
	broken = slices.DeleteFunc(broken, func(site *state.Site) bool {
		explains := func(s *state.Stack) bool { return c.explains(s, site) }
		return site.Stack != c.stack.Name && slices.ContainsFunc(c.StacksOf(site), explains)
	})
	for _, site := range broken {
		if t := c.stack.Ties; t != nil && t.IsReleased && slices.Contains(t.Awaits, c.ownerOf(site)) {
			break
		}
		if s := lookup.Stack(c.View, c.ownerOf(site)); deployment.IsOpen(s) && (s.Settled.IsZero() || c.runsNewVersion(s)) {
			c.wait()
			return
		}
	}
	for _, site := range broken {
		c.fail(site)
	}
}

// explains reports whether a site fails because of another stack that undoing this one would not repair: that one has
// failed and cannot go back, or it waits for this one's first deployment.
func (c *siteCheck) explains(other *state.Stack, site *state.Site) bool {
	applied := c.View.AppliedRelease(other)
	switch {
	case other.Name == c.stack.Name || applied == nil:
		return false
	case c.stack.Stable == nil && slices.Contains(applied.Stack.DependsOn, c.stack.Name):
		return true
	case other.Outcome.Kind != state.Stalled || other.Outcome.Ended.Before(c.stack.Outcome.Started):
		return false
	case other.Name == site.Stack && isStalledBySite(&other.Outcome):
		return c.runsNewVersion(other)
	}
	return slices.ContainsFunc(applied.Names(), func(name string) bool {
		key := state.ServiceKey(other.Name, name)
		svc, _ := c.View.Services.Get(key)
		isNew := svc.Value.Bad == "" && !deployment.WentBack(*other) && !c.View.ServiceSpec(svc.Value.Target).Job()
		return isNew && svc.Value.Stable != "" && deployment.HasFailed(&svc.Value) && !isServing(c.View, key, svc.Value.Failed)
	})
}

// runsNewVersion reports whether something of a stack's deployment has not been rolled back.
func (c *siteCheck) runsNewVersion(s *state.Stack) bool {
	return !deployment.WentBack(*s) && (s.Stable == nil || len(deployment.StillNew(c.View, s)) > 0 || !c.hasRolledBack(s))
}

func (c *siteCheck) hasRolledBack(s *state.Stack) bool {
	return lookup.HasService(c.View, s.Name, func(svc *state.Service) bool { return svc.Bad != "" })
}

// isServing reports whether a service has a ready task that gets traffic, other than some.
func isServing(v *state.View, key string, except []string) bool {
	svc, _ := v.Services.Get(key)
	return slices.ContainsFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool {
		isAdmitted := !slices.Contains(svc.Value.Withheld, t.Gen) && !slices.Contains(except, t.ID)
		return t.Desired == state.DesiredRun && t.Report.Ready() && isAdmitted
	})
}

// CheckWithdrawal reports whether sites have yet to answer after a time, and whether one has broken in the delay before
// it or since. With the zero time, it waits only for the failures of open deployments.
func CheckWithdrawal(all []*state.Site, after time.Time, delay time.Duration) (isPending, hasBroken bool) {
	for _, site := range all {
		isFailing := site.Grade == state.SiteFailing && site.Good != ""
		hasBroken = hasBroken || isFailing && !after.IsZero() && !site.FailingSince.Before(after.Add(-delay))
		isPending = isPending || site.Good != "" && !site.Asked.After(after) || isFailing && !site.IsUnrelated
	}
	return isPending, hasBroken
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
	return stacks
}
