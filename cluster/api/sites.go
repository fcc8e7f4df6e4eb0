package api

import (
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

// siteConcerns warns of the first such site of a stack. One that has never worked and that no deployment has added may
// have been misread, so only a server error counts there.
func siteConcerns(s reconcile.StackStatus) []Concern {
	for _, site := range s.Sites {
		isServerError := strings.HasPrefix(string(site.Answer), "5")
		isWrong := site.Answer == state.AnswerNoRoute || site.Answer == state.AnswerLoop
		isDoubted := site.Grade == state.SiteDoubted && (isServerError || isWrong && site.AddedBy != "" || site.Good != "")
		isDoubted = isDoubted || site.UnknownUpstream != ""
		if s.Outcome.Kind == "" || !isDoubted && site.Answer != state.AnswerUnknown {
			continue
		}
		key := state.ServiceKey(s.Name, site.Service)
		c := newConcern(ConcernFeature, key, SeverityWarning, state.Reason{ID: ReasonSiteUnproven, Message: site.Describe()})
		c.Stack = s.Name
		c.Message = key + ": " + site.Describe()
		c.Action = "correct that, and run `gitopsctl check " + s.Name + "`"
		if isDoubted {
			c.Action += "; add --accept if the answer is intended"
		}
		return []Concern{c}
	}
	return nil
}
