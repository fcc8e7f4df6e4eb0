package status

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file adds what the records of a stack's sites do not say themselves.

func (st *StackStatus) addOutages(v *state.View) {
	for i, o := range answers.Outages(v, st.Name, st.Sites) {
		o.StoppedNeed = st.findStoppedNeed(v, o.Why.Cause.Site)
		if i == 0 {
			st.Down, st.DownSince, st.StoppedNeed = o.Why, o.Since, o.StoppedNeed
		} else {
			st.OtherOutages = append(st.OtherOutages, o)
		}
	}
}

// findStoppedNeed returns [StackStatus.StoppedNeed].
func (st *StackStatus) findStoppedNeed(v *state.View, url string) string {
	at := slices.IndexFunc(st.Sites, func(site state.Site) bool { return site.IsDown && site.URL == url })
	if at < 0 || !hasStoppedService(v) { // the search reads all sites
		return ""
	}
	return newNeeds(v).FindStopped(&st.Sites[at])
}

func newNeeds(v *state.View) *sites.Needs {
	needs := &sites.Needs{Groups: &sites.Groups{View: v}}
	needs.DatabasesOf = func(stack string, client *manifest.Service) []string { return migration.DatabasesOf(v, stack, client) }
	return needs
}

// NeededServices returns a function that lists the keys of the services that one calls, directly or through others.
// Mounted files are read only for a failing site, and yield whole stacks.
func NeededServices(v *state.View) func(key string) []string {
	needs := newNeeds(v)
	return func(key string) []string {
		if v.Services.Ref(key) == nil {
			return nil
		}
		stack, service, _ := strings.Cut(key, "/")
		keys := needs.CalledBy(&state.Site{Stack: stack, Service: service})
		for _, site := range needs.SitesOf(stack) {
			for other := range strings.FieldsSeq(site.Needs) {
				isCovered := slices.ContainsFunc(keys, func(key string) bool { return lookup.StackName(key) == other })
				if site.Service != service || isCovered {
					continue
				}
				for key := range v.Services.Below(other + "/") {
					keys = append(keys, key)
				}
			}
		}
		return keys
	}
}

func hasStoppedService(v *state.View) bool {
	for _, e := range v.Services.All() {
		if e.Value.Hold == state.HoldStopped {
			return true
		}
	}
	return false
}

// isUnroutedForNow reports whether a new site gets its proxy's own 404 page only because its service has no ready task,
// or because the proxy has just started.
func (st *StackStatus) isUnroutedForNow(v *state.View, site *state.Site) bool {
	if site.Grade != state.SiteDoubted || site.Answer != state.AnswerNoRoute || site.Good != "" {
		return false
	}
	for id := range v.TasksOf(site.Proxy) {
		if report, _ := v.Reports.Get(id); !site.IsDown && site.Asked.Before(report.At.Add(deployment.NormalStart)) {
			return true
		}
	}
	return slices.ContainsFunc(st.Services, func(svc ServiceStatus) bool { return svc.Name == site.Service && svc.Ready == 0 })
}
