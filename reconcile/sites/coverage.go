package sites

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says which sites can fail between deployments without an alarm. It follows [round.pollModeOf], but needs
// only the records, so every node gives the same answer.

// sablierLabel marks the services that Sablier stops when they get no requests.
const sablierLabel = "sablier.enable"

// whyUnpolled returns the setting that turns off the periodic requests for a site, or "".
func whyUnpolled(v *state.View, s *state.Site) string {
	spec := v.ServiceSpec(lookup.Service(v, state.ServiceKey(s.Stack, s.Service)).Target)
	enablesSablier := func(c manifest.Container) bool { return c.Labels[sablierLabel] == "true" }
	switch {
	case spec.SkipsPolling:
		return "its service has `pollSites: false`"
	case spec.Labels[sablierLabel] == "true", slices.ContainsFunc(spec.Containers, enablesSablier):
		return "requests would keep Sablier from stopping its service"
	}
	return ""
}

// MarkUnwatched sets [state.Site.NotWatched] in the sites of one stack.
func MarkUnwatched(v *state.View, all []state.Site) {
	g := Groups{View: v}
	for i := range all {
		all[i].NotWatched = g.whyUnwatched(&all[i], all)
	}
}

func (g *Groups) whyUnwatched(s *state.Site, all []state.Site) string {
	const declare = "; declare a page that works with `x-gitops.check`"
	key := state.ServiceKey(s.Stack, s.Service)
	isPending := slices.Contains([]state.SiteAnswer{"", state.AnswerNoTask, state.AnswerUnknown}, s.Answer)
	switch setting := whyUnpolled(g.View, s); {
	case s.Answer == state.AnswerErrors:
		return ""
	case setting != "":
		return setting
	case isStopped(g.View, key):
		return "its service is stopped or asleep"
	case isStopped(g.View, s.Proxy):
		return "its proxy is stopped"
	case s.Answer == state.AnswerIdle:
		return "its port is not open yet, or the agent cannot request it"
	case isPending, s.Grade == state.SiteFailing:
		return ""
	case g.hasOutsideUpstream(s):
		return "its upstream is another machine"
	case canPoll(s), hasPolledTwin(s, all), len(g.View.ServiceSpec(lookup.Service(g.View, key).Target).Checks) > 0:
		return ""
	case isDenial(s.Good):
		return "it answers " + string(s.Good) + ", and applications lock out repeated failures" + declare
	case s.Grade == "" && g.hasHosts(key, all): // those are requested instead of its port
		return ""
	case s.Good == "":
		return "it has never worked" + declare
	}
	return "it had no page, but the answer " + string(s.Good) + declare
}

// isStopped reports whether a service is meant to have no task.
func isStopped(v *state.View, key string) bool {
	svc := lookup.Service(v, key)
	spec := v.FindSpec(svc.Target)
	return spec != nil && (svc.Hold == state.HoldStopped || deployment.IsScaledToZero(svc, spec))
}

// hasPolledTwin reports whether another poll reaches the task of a site: the direct one for a host of a proxy, or the
// reverse. Hosts with the same port share one direct request.
func hasPolledTwin(s *state.Site, all []state.Site) bool {
	if s.Proxy == "" {
		return slices.ContainsFunc(all, func(o state.Site) bool { return o.URL == s.URL && o.Proxy != "" && statusOf(o.Answer)/100 == 2 })
	}
	at := slices.IndexFunc(all, func(o state.Site) bool { return isDirect(&o, s) && o.URL == s.URL })
	if at < 0 {
		at = slices.IndexFunc(all, func(o state.Site) bool { return isDirect(&o, s) })
	}
	return at >= 0 && s.Good != "" && canPoll(&all[at])
}

// hasHosts reports whether a service is a proxy with a host that has worked. own has the sites of its stack.
func (g *Groups) hasHosts(key string, own []state.Site) bool {
	stack, service, _ := strings.Cut(key, "/")
	isOwnHost := func(o state.Site) bool { return o.Service == service && canPoll(&o) }
	isProxied := func(o *state.Site) bool { return o.Proxy == key && o.Good != "" }
	return slices.ContainsFunc(own, isOwnHost) || slices.ContainsFunc(g.SitesOf(stack), isProxied)
}
