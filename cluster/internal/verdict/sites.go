package verdict

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// siteConcerns returns the outage of a stack's sites, a warning for the first that is not known to work, and a note for
// those whose upstream outside is off.
func siteConcerns(s *reconcile.StackStatus) (all []Concern) {
	if s.Down.ID != "" && !s.Removing {
		all = append(all, siteOutage(s))
	}
	concern := func(site state.Site, severity Severity, message string) Concern {
		why := state.Reason{ID: ReasonSiteUnproven, Message: message}
		return newStackConcern(ConcernFeature, state.ServiceKey(s.Name, site.Service), severity, why)
	}
	at := slices.IndexFunc(s.Sites, func(site state.Site) bool { return isDoubted(site, s.Sites) || site.Answer == state.AnswerUnknown })
	if at >= 0 && s.Outcome.Kind != "" {
		site := s.Sites[at]
		c := concern(site, SeverityWarning, site.Describe())
		c.Action = "correct that, and run `gitopsctl check " + s.Name + "`"
		switch {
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

func siteOutage(s *reconcile.StackStatus) Concern {
	why := s.Down
	c := newStackConcern(ConcernService, state.ServiceKey(s.Name, why.Cause.Service), SeverityCritical, why)
	c.Title = c.Subject + " answers with errors"
	c.Since = s.DownSince
	c.site = why.Cause.Site
	if why.ID == reconcile.ReasonErrorsRose { // some requests succeed, and the message has the next step
		c.Severity = SeverityError
	}
	if s.Outcome.Kind == state.Stalled && s.Outcome.Reason.ID == why.ID {
		c.quote(c.Subject+": ", s.Outcome.Reason)
	} else if why.ID != reconcile.ReasonErrorsRose {
		c.Action = state.TraitsOf(why.ID).Next(s.Name)
	}
	return c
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
