package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons why a stack does not follow a revision yet that is fine. A person's approval ends both.
const (
	ReasonApproval = "stack.approval"
	ReasonWindow   = "stack.window"
)

// gate has the stack follow the release that is wanted of it, once its settings let it: where those ask for a person's word, or have sync windows, acceptance leaves that to
// here. It says whether the stack is another one now, which is decided with the next plan.
func (s *stackRun) gate() bool {
	st, w := &s.next, s.next.Wanted
	rel := s.index().release(w.Release)
	if w.Removal() { // its settings are those that it has
		rel = s.index().applied(*st)
	}
	if rel == nil || !rel.Stack.Gated() || w.Decision != state.DecisionAccepted || st.Applied != nil && st.Applied.Release == w.Release ||
		st.Pinned != nil || st.Suspended != nil || suspendedInGit(w) {
		st.Waits = nil
		return false
	}
	why := s.awaited(rel)
	if why == nil && w.Removal() {
		src, _ := s.v.Sources.Get(st.Source)
		st.Removing, st.WithVolumes, st.Waits, st.Approved = true, withVolumes(*rel, src.Value.PruneVolumes), nil, ""
		s.step(Step{Action: ActRemove, Cause: CausePrune, Source: st.Source, Revision: w.Revision, Reason: w.Reasons[0]})
		return true
	}
	if why == nil {
		s.moved = Move(s.v, st, *rel, s.now.Log)
		Follow(st, state.Applied{Revision: w.Revision, Release: w.Release}, s.now.Log)
		st.Waits, st.Approved = nil, ""
		s.step(Step{Action: ActAccept, Cause: CauseRevision, Source: st.Source, Revision: w.Revision, Reason: state.Reason{ID: ReasonRevision, Message: fmt.Sprintf("deploying %s", w.Revision)}})
		return true
	}
	if st.Waits == nil || *st.Waits != *why {
		st.Waits = why
		s.step(Step{Action: ActWait, Cause: CauseRevision, Source: st.Source, Revision: w.Revision, Reason: *why})
	}
	return false
}

// awaited says what a release waits for; nil = nothing.
func (s *stackRun) awaited(rel *state.Release) *state.Reason {
	approve := fmt.Sprintf("`gitopsctl approve %s --revision %s`", s.name, short(s.next.Wanted.Revision))
	switch {
	case s.next.Approved == s.next.Wanted.Approval():
		return nil
	case rel.Stack.Approval:
		return &state.Reason{ID: ReasonApproval, Message: fmt.Sprintf("changes to this stack need approval: review `gitopsctl plan`, then run %s", approve)}
	case s.now.Calendar == nil:
		return &state.Reason{ID: ReasonWindow, Message: "cannot evaluate the sync windows: no calendar is configured"}
	}
	wall := s.now.Wall.UTC().Round(0)
	opens := rel.Stack.Opens(s.now.Calendar, wall)
	switch {
	case opens.Equal(wall):
		return nil
	case opens.IsZero():
		return &state.Reason{ID: ReasonWindow, Message: fmt.Sprintf("the sync windows never open; run %s to deploy now", approve)}
	}
	s.look(opens)
	return &state.Reason{ID: ReasonWindow, Message: fmt.Sprintf("the next sync window opens at %s; run %s to deploy now", opens.Format(stamp), approve)}
}
