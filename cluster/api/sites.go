package api

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The checks of sites.
var (
	CheckSites  = newAction("site.check", RoleOperator, stackScope, validateSiteCheck)
	RequestSite = newEndpoint[reconcile.SiteRequest, state.SiteAnswer]("POST /v1/node/site", roleNode, clusterScope,
		"Request a site from a task of one node")

	MetricSiteUp = newGauge("gitopsd_site_up",
		"1 if the last answer of a site worked. Sites are not polled while they work.", "stack", "service", "site", "proxy")
	MetricSiteStatus = newGauge("gitopsd_site_status",
		"HTTP status of the last answer of a site, or 0 without one.", "stack", "service", "site", "proxy")
)

// SiteCheck is the payload of [CheckSites].
type SiteCheck struct {
	// Accept first declares the failing answers of the stack's sites to be intended.
	Accept bool `json:"accept,omitempty"`
}

func validateSiteCheck(op Operation, check SiteCheck) error {
	if check.Accept {
		return requireStack(op)
	}
	return nil
}

// ReasonSiteUnproven is given for a site that is not known to work, although its answer decides nothing.
const ReasonSiteUnproven = "site.unproven"

// siteConcerns warns of the first such site of a stack, and notes those whose upstream outside is off.
func siteConcerns(s reconcile.StackStatus) (all []Concern) {
	concern := func(site state.Site, severity Severity, message string) Concern {
		key := state.ServiceKey(s.Name, site.Service)
		c := newConcern(ConcernFeature, key, severity, state.Reason{ID: ReasonSiteUnproven, Message: message})
		c.Stack = s.Name
		c.Message = key + ": " + message
		return c
	}
	at := slices.IndexFunc(s.Sites, func(site state.Site) bool { return isDoubted(site, s.Sites) || site.Answer == state.AnswerUnknown })
	if at >= 0 && s.Outcome.Kind != "" {
		site := s.Sites[at]
		c := concern(site, SeverityWarning, site.Describe())
		c.Action = "correct that, and run `gitopsctl check " + s.Name + "`"
		switch {
		case site.Grade == state.SiteDoubted && site.Good != "":
			c = concern(site, SeverityWarning, site.Describe()+" (before: "+string(site.Good)+")")
			c.Action = "if that is intended, run `gitopsctl check " + s.Name + " --accept`; otherwise revert the commit, or run " +
				"`gitopsctl rollback " + cmp.Or(site.ChangedBy, s.Name) + "`"
		case site.Answer != state.AnswerUnknown:
			c.Action += "; add --accept if the answer is intended"
		}
		all = append(all, c)
	}
	outside := slices.DeleteFunc(slices.Clone(s.Sites), func(site state.Site) bool { return !site.IsOutside })
	if len(outside) > 0 {
		var answers []string
		for _, site := range outside {
			answers = append(answers, site.Describe())
		}
		all = append(all, concern(outside[0], SeverityInfo, "an upstream outside the source does not work: "+state.ListSome(answers)))
	}
	return all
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
