package verdict

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// siteConcerns returns the outages of a stack's sites, a warning for the first that is not known to work, and a note for
// those whose upstream outside is off.
func siteConcerns(s *status.StackStatus) (all []Concern) {
	if s.Down.ID != "" && !s.Removing {
		all = siteOutages(s)
	}
	if s.StoppedProxy != "" && !s.Removing {
		why := state.Reason{ID: catalog.SiteProxyStopped, Message: "its sites are unreachable, because the proxy " + s.StoppedProxy + " is stopped"}
		all = append(all, newStackConcern(ConcernFeature, s.Name, SeverityWarning, why.Advise("run `gitopsctl start %s`", s.StoppedProxy)))
	}
	concern := func(site state.Site, severity Severity, message string) Concern {
		why := state.Reason{ID: catalog.SiteUnproven, Message: message}
		return newStackConcern(ConcernFeature, state.ServiceKey(s.Name, site.Service), severity, why)
	}
	at := slices.IndexFunc(s.Sites, func(site state.Site) bool { return isDoubted(site, s.Sites) || site.Answer == state.AnswerUnknown })
	if at >= 0 && s.Outcome.Kind != "" {
		site := s.Sites[at]
		c := concern(site, SeverityWarning, site.Describe())
		c.Action = "correct that, and run `gitopsctl check " + s.Name + "`"
		switch {
		case site.Grade == state.SiteDoubted && (site.DropsLocalhost || site.Answer == "404"): // no commit has caused it
			c.Message += " (before: " + string(site.Good) + ")"
			c.Action = "if that is intended, run `gitopsctl check " + s.Name + " --accept`; otherwise see `gitopsctl logs " + s.Name + "`"
		case site.Grade == state.SiteDoubted && site.Good != "":
			c.Message += " (before: " + string(site.Good) + ")"
			c.Action = "if that is intended, run `gitopsctl check " + s.Name + " --accept`; otherwise revert the commit, or run " +
				"`gitopsctl rollback " + cmp.Or(site.ChangedBy, s.Name) + "`"
		case site.Answer != state.AnswerUnknown:
			c.Action += "; if the answer is intended, run `gitopsctl check " + s.Name + " --accept`"
		}
		all = append(all, c)
	}
	outside := slices.DeleteFunc(slices.Clone(s.Sites), func(site state.Site) bool { return !site.IsOutside })
	if len(outside) > 0 {
		all = append(all, concern(outside[0], SeverityInfo, "an upstream outside the source does not work: "+describeSites(outside)))
	}
	return all
}

const titleOfSilence = " does not answer"

// siteOutages returns one concern for each service with a failing site, and one for all that have stalled a deployment.
func siteOutages(s *status.StackStatus) []Concern {
	all := []Concern{siteOutage(s)}
	hasStall := isStalledForOutage(s)
	for _, o := range s.OtherOutages {
		other := *s
		other.Down, other.DownSince, other.StoppedNeed = o.Why, o.Since, o.StoppedNeed
		if isStall := isStalledForOutage(&other); !isStall || !hasStall {
			all = append(all, siteOutage(&other))
			hasStall = hasStall || isStall
		}
	}
	return all
}

// SiteOf returns the URL that fails, if a concern is about a site.
func SiteOf(c Concern) string { return c.site }

func siteOutage(s *status.StackStatus) Concern {
	why := s.Down
	c := newStackConcern(ConcernService, state.ServiceKey(s.Name, why.Cause.Service), SeverityCritical, why)
	c.Title = c.Subject + " answers with errors"
	if slices.ContainsFunc(s.Sites, func(site state.Site) bool { return site.URL == why.Cause.Site && site.Answer.IsSilence() }) {
		c.Title = c.Subject + titleOfSilence
	}
	c.Since = s.DownSince
	c.site = why.Cause.Site
	c.outage = s
	for i := range s.Sites {
		if site := &s.Sites[i]; site.URL == c.site && site.FailingSince.Equal(c.Since) {
			c.Margin = site.Margin
		}
	}
	if why.ID == catalog.RouteErrorsRose { // some requests succeed, and the message has the next step
		c.Severity = SeverityError
	}
	if isStalledForOutage(s) {
		c.quote(c.Subject+": ", s.Outcome.Reason)
	} else if why.ID != catalog.RouteErrorsRose {
		c.Action = adviseOnOutage(s)
	}
	return c
}

// IsSiteOutage reports whether a concern is about a site that fails, and not about the tasks behind it.
func IsSiteOutage(c Concern) bool {
	return c.Reason == catalog.RouteErrors && c.Title != c.Subject+" is down"
}

// adviseOnOutage names the logs of the task at fault, and the way to keep an answer such as a maintenance page.
func adviseOnOutage(s *status.StackStatus) string {
	if proxy := hungProxyOf(s); proxy != "" {
		return "run `gitopsctl restart " + proxy + "`, because that proxy answers no request"
	}
	if s.StoppedNeed != "" {
		return "run `gitopsctl start " + s.StoppedNeed + "`, because the site needs that stopped service"
	}
	stack, _, _ := strings.Cut(s.Down.Cause.Task, "/")
	advice := catalog.Lookup(s.Down.ID).Next(cmp.Or(stack, s.Name))
	if needed := neededBySites(s, s.Down.Cause.Service); len(needed) > 0 {
		advice += "; it needs " + state.ListSome(slices.Compact(slices.Sorted(slices.Values(needed))))
	}
	mayHaveHungProxy := func(site state.Site) bool {
		return site.URL == s.Down.Cause.Site && site.Proxy != "" && site.Answer == state.AnswerTimeout
	}
	if at := slices.IndexFunc(s.Sites, mayHaveHungProxy); at >= 0 {
		advice += "; if other sites fail too, run `gitopsctl restart " + s.Sites[at].Proxy + "`"
	}
	mayBeIntended := func(site state.Site) bool {
		return site.URL == s.Down.Cause.Site && slices.Contains([]state.SiteAnswer{"503", "404", state.AnswerDropped}, site.Answer)
	}
	if slices.ContainsFunc(s.Sites, mayBeIntended) {
		advice += "; if that answer is intended, run `gitopsctl check " + s.Name + " --accept`"
	}
	mayBeWaking := func(site state.Site) bool {
		return site.URL == s.Down.Cause.Site && site.Answer == "503" && site.NotWatched == ""
	}
	if slices.ContainsFunc(s.Sites, mayBeWaking) {
		advice += "; if the site sleeps while it is idle, set `x-gitops: {rollout: {pollSites: false}}`"
	}
	return advice
}

// isUnrelatedOutage reports whether a concern is about a site whose failure no deployment has caused.
func (c *Concern) isUnrelatedOutage(s *status.StackStatus) bool {
	return s.Outcome.Kind != state.Stalled && slices.ContainsFunc(s.Sites, func(site state.Site) bool {
		return site.URL == c.site && site.IsUnrelated
	})
}

func describeSites(sites []state.Site) string {
	var answers []string
	for _, site := range sites {
		answers = append(answers, site.Describe())
	}
	return state.ListSome(answers)
}

// isDoubted reports whether a site deserves that warning. One that has never worked and that no deployment has added may
// have been misread, so only an error of its program counts there.
func isDoubted(site state.Site, all []state.Site) bool {
	isRefusal := site.Answer == "400"
	worksThroughProxy := func(o state.Site) bool {
		return o.Service == site.Service && o.Proxy != "" && o.Grade == state.SiteWorking
	}
	switch {
	case site.UnknownUpstream != "":
		return true
	case site.Grade != state.SiteDoubted || site.IsOutside:
		return false
	case isRefusal && site.Proxy == "" && site.Good == "" && slices.ContainsFunc(all, worksThroughProxy):
		return false // it trusts only its proxy
	}
	isWrong := site.Answer == state.AnswerNoRoute || site.Answer == state.AnswerLoop
	return strings.HasPrefix(string(site.Answer), "5") || isRefusal || isWrong && site.AddedBy != "" || site.Good != ""
}
