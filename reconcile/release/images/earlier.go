package images

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// EarlierDigests returns TAG@DIGEST for each tag that a service gets back, without resolving it again, when it changes
// from one stored spec to another. v has the stack with the release that brings that change.
func EarlierDigests(v *state.View, stack, from, to string) (references []string) {
	s := lookup.Stack(v, stack)
	next := v.ServiceSpec(to)
	hasSpec := func(o state.Outcome) bool {
		return o.Revision != s.Outcome.Revision && lookup.ReleaseByHash(v, o.Release).Services[next.Name] == to
	}
	if from == to || from == "" || s.Pinned != nil || s.Outcome.Trigger.Kind != "" || !slices.ContainsFunc(s.History, hasSpec) {
		return nil
	}
	for i := range next.Containers {
		c := &next.Containers[i]
		was := v.ServiceSpec(from).Container(c.Name)
		digest := PinOf(v, stack, to, c.Name)
		isResolvedAgain := FollowsTag(c) || DropsDigest(was, c)
		if digest != "" && IsRefreshable(c) && !isSameTag(was, c) && !isResolvedAgain {
			references = append(references, c.Image+"@"+deployment.ShortDigest(digest))
		}
	}
	return references
}

// ExplainEarlier says what the references of [EarlierDigests] mean.
func ExplainEarlier(stack string, references []string) state.Reason {
	return plan.Reasonf(catalog.ImageEarlierDigest, "it returns to the earlier %s", state.ListSome(references)).
		Advise("if the tag has moved since, run `gitopsctl refresh %s`", stack)
}

// NoteEarlier returns that note for the current deployment of a stack, or else the one of [noteUnmoved].
func NoteEarlier(v *state.View, s *state.Stack) state.Reason {
	var references []string
	applied := lookup.Release(v, s.Applied)
	for _, name := range applied.Names() {
		to := applied.Services[name]
		if lookup.Service(v, state.ServiceKey(s.Name, name)).Bad != to {
			references = append(references, EarlierDigests(v, s.Name, lookup.Release(v, s.Stable).Services[name], to)...)
		}
	}
	if len(references) == 0 {
		return noteUnmoved(v, s)
	}
	slices.Sort(references)
	return ExplainEarlier(s.Name, slices.Compact(references))
}
