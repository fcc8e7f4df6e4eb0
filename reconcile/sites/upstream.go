package sites

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file notes the upstreams in a proxy's files that no request can reach, because a login answers first.

// recordUpstream notes the upstream in a site that has just been graded, unless it is known to be intended.
func recordUpstream(s *state.Site, u discovery.Upstream, isChanging bool) {
	isFirstOfSite := s.Good == "" && !u.LooksLikeService
	hasAnswered := s.Grade == state.SiteWorking && !mayBeLogin(s.Answer) && !isChanging
	if isFirstOfSite || hasAnswered {
		s.AcceptedUpstream = u.Address
	}
	s.UnknownUpstream = ""
	if mayBeLogin(s.Answer) && u.Address != s.AcceptedUpstream {
		s.UnknownUpstream = u.Address
	}
}

// isUpstreamDown reports whether the answer of a site is the failure of an upstream that no commit can have broken: it
// has worked at that address, or has never worked and is no misspelled service.
func isUpstreamDown(s *state.Site, u discovery.Upstream) bool {
	isUnanswered := statusOf(s.Answer) >= 500 || s.Answer == state.AnswerTimeout
	isUnchanged := u.Address == s.AcceptedUpstream || s.Good == "" && !u.LooksLikeService
	return u.Address != "" && !u.IsLoopback && isUnanswered && isUnchanged
}

// mayBeServedInside reports whether a service may be behind an upstream, or was before its deployment. At the address of
// a node, that is any which publishes the port or uses the host network. Another name may also lead to a node, so there
// a neighbor's port counts, apart from those that each web server has.
func (g *Groups) mayBeServedInside(s *state.Site, port uint16, isOnNode bool) bool {
	port = cmp.Or(port, 80)
	serves := func(spec *manifest.Service) bool {
		publishes := slices.ContainsFunc(spec.Ports, func(p manifest.Port) bool { return p.Published == port })
		return publishes || isOnNode && spec.NetworkMode == "host"
	}
	hasServer := func(stack *state.Stack) bool {
		releases := []*state.Release{lookup.Release(g.View, stack.Stable), lookup.Release(g.View, stack.Applied)}
		for i := 0; isOnNode && i < len(stack.History); i++ { // a stack on other networks is deployed without this site
			releases = append(releases, lookup.ReleaseByHash(g.View, stack.History[i].Release))
		}
		return slices.ContainsFunc(releases, func(rel *state.Release) bool { return slices.ContainsFunc(lookup.Specs(g.View, rel), serves) })
	}
	if !isOnNode {
		return port != 80 && port != 443 && slices.ContainsFunc(g.StacksOf(s), hasServer)
	}
	for _, e := range g.View.Stacks.All() {
		if hasServer(&e.Value) {
			return true
		}
	}
	return false
}

// hasOutsideUpstream is [round.leadsOutside] by the last upstream in the record of a site.
func (g *Groups) hasOutsideUpstream(s *state.Site) bool {
	host, digits, _ := strings.Cut(cmp.Or(s.UnknownUpstream, s.AcceptedUpstream), ":")
	port, _ := strconv.ParseUint(digits, 10, 16) // an upstream may have none
	isLoopback := discovery.IsLocalhost(host) && s.HostPort == 0
	return host != "" && !isLoopback && !g.mayBeServedInside(s, uint16(port), s.HostPort != 0)
}
