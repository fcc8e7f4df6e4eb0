package verdict

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file connects the outage of a site to its cause, and to the updates that have stalled for it.

// isStalledForOutage reports whether the stall of a stack explains the failure of its site, and has the advice.
func isStalledForOutage(s *status.StackStatus) bool {
	stalledFor := s.Outcome.Reason.Cause.Site
	isLaterNeighbor := stalledFor != "" && stalledFor != s.Down.Cause.Site && s.DownSince.After(s.Outcome.Ended)
	return s.Outcome.Kind == state.Stalled && s.Outcome.Reason.ID == s.Down.ID && !isLaterNeighbor
}

// hungProxyOf returns the proxy that answers for no host, if that is why the site of a stack is down.
func hungProxyOf(s *status.StackStatus) string {
	for i := range s.Sites {
		if site := &s.Sites[i]; site.URL == s.Down.Cause.Site && site.IsProxyHung {
			return site.Proxy
		}
	}
	return ""
}

// addSharedCauses adds one concern for each hung proxy or stopped service that takes sites down. Their tasks show no
// fault, so nothing else reports them.
func addSharedCauses(all []Concern, stacks map[string]*status.StackStatus) []Concern {
	for i := range len(all) {
		s := all[i].outage
		if all[i].site == "" || s == nil || isStalledForOutage(s) {
			continue
		}
		cause, isFound := findSharedCause(s, stacks)
		if !isFound {
			continue
		}
		all[i].follows = cause.Subject
		cause.Margin = all[i].Margin
		at := slices.IndexFunc(all, func(c Concern) bool {
			return c.Subject == cause.Subject && c.Kind == ConcernService && c.Severity.AtLeast(cause.Severity)
		})
		switch {
		case at < 0:
			all = append(all, cause)
		case all[at].site != "" || all[at].isSharedCause: // the proxy's own port or page is one more of its sites
			if isEarlier(all[at].Since, cause.Since) {
				cause.Since, cause.Margin = all[at].Since, all[at].Margin
			}
			all[at] = cause
		}
	}
	return all
}

// isEarlier treats a zero time as unknown, and so as the later one.
func isEarlier(a, b time.Time) bool { return b.IsZero() || !a.IsZero() && a.Before(b) }

// findSharedCause returns the concern of the service that takes the site of a stack down.
func findSharedCause(s *status.StackStatus, stacks map[string]*status.StackStatus) (c Concern, isFound bool) {
	proxy := hungProxyOf(s)
	subject := cmp.Or(proxy, s.StoppedNeed)
	name, _, _ := strings.Cut(subject, "/")
	switch owner := stacks[name]; {
	case owner == nil:
		return c, false
	case proxy == "":
		why := state.Reason{ID: catalog.ServiceStopped, Message: "sites that need it fail"}
		c = newStackConcern(ConcernService, subject, SeverityWarning, why)
		c.Title = subject + " is stopped"
		c.Action = "run `gitopsctl start " + subject + "`"
	case owner.Outcome.Kind == state.Stalled: // its update is the cause
		return c, false
	default:
		why := state.Reason{ID: catalog.RouteErrors, Message: "this proxy answers no request, although the tasks behind it do"}
		c = newStackConcern(ConcernService, subject, SeverityCritical, why)
		c.Title = subject + titleOfSilence
		c.Action = "see `gitopsctl logs " + subject + "`, and run `gitopsctl restart " + subject + "`"
		c.Since = s.DownSince
	}
	c.isSharedCause = true
	return c, true
}

// findAwaitedOutage returns the concern of the site for which a stack has stalled, if c is about that stall.
func findAwaitedOutage(c *Concern, statuses map[string]*status.StackStatus, ofStack map[string][]*Concern) *Concern {
	if c.Reason != catalog.SiteAwaited {
		return nil
	}
	stalled := statuses[c.Stack]
	isAwaited := func(site state.Site) bool {
		return site.URL == stalled.Outcome.Reason.Cause.Site && site.Grade == state.SiteFailing
	}
	isOutage := func(o *Concern) bool { return o.Kind == ConcernService && o.Severity == SeverityCritical }
	for _, name := range state.Keys(statuses) {
		s := statuses[name]
		if at := slices.IndexFunc(ofStack[name], isOutage); at >= 0 && s.Source == stalled.Source && slices.ContainsFunc(s.Sites, isAwaited) {
			return ofStack[name][at]
		}
	}
	return nil
}
