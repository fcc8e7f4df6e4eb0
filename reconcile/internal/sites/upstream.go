package sites

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file notes the upstreams in a proxy's files that no request can reach, because a login answers first.

// unknownUpstream is an upstream that is not a service of the source.
type unknownUpstream struct {
	address          string
	host             string
	port             uint16
	isOwnMachine     bool // the proxy's host network or its gateway
	isLoopback       bool // of the proxy's own task
	looksLikeService bool // rather than like another machine
}

// findUnknown describes an upstream of a proxy. It returns the zero value for a service.
func (s source) findUnknown(upstream address, proxy *member) (u unknownUpstream) {
	name := upstream.host
	if name == "" || s.named(name, proxy) != nil {
		return u
	}
	u.address = name
	u.host = name
	u.port = upstream.port
	isLocalhost := name == "localhost" || strings.HasPrefix(name, "127.")
	u.isLoopback = isLocalhost && proxy.spec.NetworkMode != "host"
	u.isOwnMachine = isLocalhost || slices.Contains(proxy.spec.ExtraHosts, name+"=host-gateway")
	if upstream.port != 0 {
		u.address += fmt.Sprint(":", upstream.port)
	}
	isExtraHost := func(entry string) bool { return strings.HasPrefix(strings.ToLower(entry), name+"=") }
	isLocal := name == "localhost" || name == "unix" || slices.ContainsFunc(proxy.spec.ExtraHosts, isExtraHost)
	_, domain, hasDomain := strings.Cut(strings.TrimPrefix(name, "tasks."), ".")
	isOfStack := slices.ContainsFunc(s, func(m *member) bool { return lookup.StackName(m.key) == domain })
	u.looksLikeService = !isLocal && proxy.spec.NetworkMode != "host" && (!hasDomain || isOfStack)
	return u
}

// record notes the upstream in a site that has just been graded, unless it is known to be intended.
func (u unknownUpstream) record(s *state.Site, isChanging bool) {
	isFirstOfSite := s.Good == "" && !u.looksLikeService
	hasAnswered := s.Grade == state.SiteWorking && !mayBeLogin(s.Answer) && !isChanging
	if isFirstOfSite || hasAnswered {
		s.AcceptedUpstream = u.address
	}
	s.UnknownUpstream = ""
	if mayBeLogin(s.Answer) && u.address != s.AcceptedUpstream {
		s.UnknownUpstream = u.address
	}
}

// explains reports whether the answer of a site is the failure of an upstream that no commit can have broken: it has
// worked at that address, or has never worked and is no misspelled service.
func (u unknownUpstream) explains(s *state.Site) bool {
	isUnanswered := statusOf(s.Answer) >= 500 || s.Answer == state.AnswerTimeout
	isUnchanged := u.address == s.AcceptedUpstream || s.Good == "" && !u.looksLikeService
	return u.address != "" && !u.isLoopback && isUnanswered && isUnchanged
}

// portOnNode returns the port of an upstream at the address of a node, or 0.
func (u unknownUpstream) portOnNode(v *state.View) uint16 {
	if u.address == "" || u.isLoopback || !u.isOwnMachine && !isNodeAddress(v, u.host) {
		return 0
	}
	return cmp.Or(u.port, 80)
}

// mayBeServedInside reports whether a service may be behind an upstream, or was before its deployment. At the address of
// a node, that is any which publishes the port or uses the host network. Another name may also lead to a node, so there
// a neighbor's port counts, apart from those that each web server has.
func (r *round) mayBeServedInside(s *state.Site, u unknownUpstream) bool {
	isOnNode := u.isOwnMachine || isNodeAddress(r.v, u.host)
	port := cmp.Or(u.port, 80)
	serves := func(spec *manifest.Service) bool {
		publishes := slices.ContainsFunc(spec.Ports, func(p manifest.Port) bool { return p.Published == port })
		return publishes || isOnNode && spec.NetworkMode == "host"
	}
	hasServer := func(stack *state.Stack) bool {
		releases := []*state.Release{lookup.Release(r.v, stack.Stable), lookup.Release(r.v, stack.Applied)}
		for i := 0; isOnNode && i < len(stack.History); i++ { // a stack on other networks is deployed without this site
			releases = append(releases, lookup.ReleaseByHash(r.v, stack.History[i].Release))
		}
		return slices.ContainsFunc(releases, func(rel *state.Release) bool { return slices.ContainsFunc(lookup.Specs(r.v, rel), serves) })
	}
	if !isOnNode {
		return port != 80 && port != 443 && slices.ContainsFunc(r.groups.StacksOf(s), hasServer)
	}
	for _, e := range r.v.Stacks.All() {
		if hasServer(&e.Value) {
			return true
		}
	}
	return false
}

// isNodeAddress reports whether a host is a node's address, the gateway of one of its networks, or its name in any domain.
func isNodeAddress(v *state.View, host string) bool {
	label, _, _ := strings.Cut(host, ".")
	addr, _ := netip.ParseAddr(host) // no block contains the zero value
	for _, e := range v.Nodes.All() {
		n := &e.Value
		block, _ := netip.ParsePrefix(n.Block)
		isName := strings.EqualFold(label, n.Name) || strings.EqualFold(label, n.Hostname) || strings.EqualFold(host, n.Hostname)
		if isName || host == n.Addr || slices.Contains(n.Addresses, host) || block.Contains(addr) {
			return true
		}
	}
	return false
}
