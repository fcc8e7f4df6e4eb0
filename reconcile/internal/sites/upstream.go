package sites

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file notes the upstreams in a proxy's files that no request can reach, because a login answers first.

// unknownUpstream is an upstream that is not a service of the source.
type unknownUpstream struct {
	address          string
	port             uint16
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
	u.port = upstream.port
	u.isLoopback = (name == "localhost" || strings.HasPrefix(name, "127.")) && proxy.spec.NetworkMode != "host"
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
