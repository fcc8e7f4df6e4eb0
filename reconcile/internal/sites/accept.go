package sites

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Accept returns the changes that make the failing answers of a stack's sites count as working. failed names the stacks
// that were rolled back for one of its sites: the answers for which they were count too, on all their hosts. It also
// returns those sites, with these answers.
func Accept(v *state.View, stack string, failed []string) (item state.Item, accepted []state.Site) {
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
	wasRejected := func(s *state.Site) bool {
		isOfFailed := slices.Contains(failed, s.Stack) || slices.Contains(failed, lookup.StackName(s.Proxy))
		return slices.Contains(causes, s.URL) || isOfFailed && named[rejectedAnswer(v, s)]
	}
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
		isWrong := (s.Grade == state.SiteFailing || s.Grade == state.SiteDoubted) && s.Answer != state.AnswerNoTask
		isOwn := s.Stack == stack || lookup.StackName(s.Proxy) == stack && s.Grade == state.SiteDoubted
		if isOwn && (isWrong || s.UnknownUpstream != "") {
			s.AcceptedUpstream = cmp.Or(s.UnknownUpstream, s.AcceptedUpstream)
			answer = s.Answer
		}
		if answer == "" || answer == state.AnswerErrors {
			continue
		}
		s.Accepted = answer
		s.Rejected = ""
		item = append(item, state.Sites.Put(name, e.Version, s))
		s.Answer = answer
		accepted = append(accepted, s)
	}
	return item, accepted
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
