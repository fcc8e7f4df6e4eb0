package sites

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Accept returns the changes that make the failing answers of a stack's sites count as working. failed names the stacks
// that were rolled back for one of its sites: the answers for which they were count too, on all their hosts. It also
// returns those sites, with these answers. The warnings about their certificates end too.
func Accept(v *state.View, stack string, failed []string) (item state.Item, accepted []state.Site) {
	wasRejected := rejectedBy(v, failed)
	source := lookup.Stack(v, stack).Source
	for name, e := range state.Sites.All(v) {
		s := e.Value
		if s.IsTrial || lookup.Stack(v, s.Stack).Source != source {
			continue
		}
		var answer state.SiteAnswer
		if wasRejected(&s) {
			answer = rejectedAnswer(v, &s)
		}
		if canAcceptCurrent(stack, &s) {
			s.AcceptedUpstream = cmp.Or(s.UnknownUpstream, s.AcceptedUpstream)
			answer = s.Answer
		}
		earlier := len(accepted)
		if answer != "" && answer != state.AnswerErrors {
			s.Accepted = answer
			s.Rejected = ""
			shown := s
			shown.Answer = answer
			accepted = append(accepted, shown)
		}
		if warning := s.CertificateWarning(); warning != "" && (s.Stack == stack || lookup.StackName(s.Proxy) == stack) {
			s.Certificate.IsAccepted = true
			shown := s
			shown.Detail = warning
			accepted = append(accepted, shown)
		}
		if len(accepted) > earlier {
			item = append(item, state.Sites.Put(name, e.Version, s))
		}
	}
	return item, accepted
}

// canAcceptCurrent reports whether the last answer of a site is a problem that a stack may declare to be intended.
func canAcceptCurrent(stack string, s *state.Site) bool {
	isWrong := (s.Grade == state.SiteFailing || s.Grade == state.SiteDoubted) && s.Answer != state.AnswerNoTask
	isOwn := s.Stack == stack || lookup.StackName(s.Proxy) == stack && s.Grade == state.SiteDoubted
	return isOwn && (isWrong || s.UnknownUpstream != "")
}

// rejectedBy returns a test of whether a site gave an answer for which some stacks were rolled back.
func rejectedBy(v *state.View, failed []string) func(*state.Site) bool {
	var causes []string
	for _, name := range failed {
		last, _ := deployment.Latest(lookup.Stack(v, name))
		causes = append(causes, last.Reason.Cause.Site)
	}
	named := map[state.SiteAnswer]bool{}
	for _, e := range state.Sites.All(v) {
		if !e.Value.IsTrial && slices.Contains(causes, e.Value.URL) {
			named[rejectedAnswer(v, &e.Value)] = true
		}
	}
	return func(s *state.Site) bool {
		isOfFailed := slices.Contains(failed, s.Stack) || slices.Contains(failed, lookup.StackName(s.Proxy))
		return slices.Contains(causes, s.URL) || isOfFailed && named[rejectedAnswer(v, s)]
	}
}

// rejectedAnswer returns what a site answered, or would have, before a rollback. A proxy passes on what the task answers,
// and only one host is tried at the task, although the others get the same page.
func rejectedAnswer(v *state.View, s *state.Site) state.SiteAnswer {
	answer := s.Rejected
	for _, other := range Of(v, s.Stack) {
		isOfTask := other.Proxy == "" && other.Service == s.Service && other.Rejected != ""
		if isOfTask && (other.URL == s.URL || answer == "" && other.Rejected == notFound) {
			answer = other.Rejected
		}
	}
	return answer
}
