package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons why an accepted revision is not applied yet. An approval overrides both.
const (
	ReasonApproval = "stack.approval"
	ReasonWindow   = "stack.window"
)

// passGate applies the wanted release of a gated stack once it is approved or a sync window opens.
// It reports whether it did; the next plan then decides the services.
func (s *stackRun) passGate() bool {
	st, w := &s.next, s.next.Wanted
	rel := s.index().release(w.Release)
	if w.Removal() { // a removal uses the applied settings
		rel = s.index().applied(*st)
	}
	isPending := rel != nil && !isUpToDate(*st, w)
	gated := isPending && (rel.Stack.Gated() || hasBuilds(s.v, w.Release))
	frozen := st.Pinned != nil || st.Suspended != nil || suspendedInGit(w)
	if !gated || frozen {
		st.Waits = nil
		return false
	}
	why := s.waitReason(rel)
	if why == nil && w.Removal() {
		src, _ := s.v.Sources.Get(st.Source)
		st.Removing, st.WithVolumes, st.Waits, st.Approved = true, prunesVolumes(*rel, src.Value.PruneVolumes), nil, ""
		s.addStep(Step{
			Action:   ActRemove,
			Cause:    CausePrune,
			Source:   st.Source,
			Revision: w.Revision,
			Reason:   w.Reasons[0],
		})
		return true
	}
	if why == nil {
		s.recordBuildPlatforms()
		s.relocations = Move(s.v, st, *rel, s.now.Log)
		Follow(st, state.Applied{Revision: w.Revision, Release: w.Release}, s.now.Log)
		st.Waits, st.Approved = nil, ""
		s.addStep(Step{
			Action:   ActAccept,
			Cause:    CauseRevision,
			Source:   st.Source,
			Revision: w.Revision,
			Reason:   reasonf(ReasonRevision, "deploying %s", w.Revision),
		})
		return true
	}
	if st.Waits == nil || *st.Waits != *why {
		st.Waits = why
		action := ActWait
		if isBuildBlocked(st) {
			action = ActBlock
		}
		s.addStep(Step{Action: action, Cause: CauseRevision, Source: st.Source, Revision: w.Revision, Reason: *why})
	}
	return false
}

// gateReason returns what a gated release waits for, or nil.
func (s *stackRun) gateReason(rel *state.Release) *state.Reason {
	approve := fmt.Sprintf("`gitopsctl approve %s --revision %s`", s.name, shortCommit(s.next.Wanted.Revision))
	switch {
	case s.next.Approved == s.next.Wanted.Approval():
		return nil
	case rel.Stack.Approval:
		return &state.Reason{
			ID:      ReasonApproval,
			Message: fmt.Sprintf("changes to this stack need approval: review `gitopsctl plan`, then run %s", approve),
		}
	case s.now.Calendar == nil:
		return &state.Reason{ID: ReasonWindow, Message: "cannot evaluate the sync windows: no calendar is configured"}
	}
	wall := s.now.Wall.UTC().Round(0)
	opens := rel.Stack.Opens(s.now.Calendar, wall)
	switch {
	case opens.Equal(wall):
		return nil
	case opens.IsZero():
		return &state.Reason{
			ID:      ReasonWindow,
			Message: fmt.Sprintf("the sync windows never open; run %s to deploy now", approve),
		}
	}
	s.wakeAtWallTime(opens)
	return &state.Reason{
		ID: ReasonWindow,
		Message: fmt.Sprintf("the next sync window opens at %s; run %s to deploy now",
			opens.Format(timeLayout), approve),
	}
}
