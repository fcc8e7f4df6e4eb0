package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// passGate applies the wanted release of a gated stack once it is approved or a sync window opens.
// It reports whether it did; the next plan then decides the services.
func (s *stackRun) passGate() bool {
	st, w := &s.next, s.next.Wanted
	rel := s.index().release(w.Release)
	if w.Removal() { // a removal uses the applied settings
		rel = s.index().applied(*st)
	}
	hasAwaitedReturn := deployment.HasChangedSinceRevert(st) && !deployment.IsReturning(st)
	if hasAwaitedReturn {
		st.Pinned = nil
	}
	isPending := rel != nil && !deployment.IsUpToDate(*st, w)
	followsHook := deployment.AwaitsFailureHook(st) && !w.Removal()
	willRevert := followsHook && s.rollbackRelease() != nil
	gated := isPending && (hasAwaitedReturn || followsHook || rel.Stack.Gated() || builds.AreNeeded(s.v, w.Release))
	frozen := st.Pinned != nil || st.Suspended != nil || deployment.SuspendedInGit(w)
	if !gated || frozen || willRevert {
		st.Waits = nil
		return false
	}
	why := s.waitReason(rel)
	if why == nil && w.Removal() {
		src, _ := s.v.Sources.Get(st.Source)
		st.Removing, st.WithVolumes, st.Waits, st.Approved = true, volumes.ArePruned(*rel, src.Value.PruneVolumes), nil, ""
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
		s.relocations = deployment.RestartRelocated(s.v, st, *rel, s.now.Log)
		deployment.Follow(st, state.Applied{Revision: w.Revision, Release: w.Release}, s.now.Log)
		st.Waits, st.Approved = nil, ""
		s.addStep(Step{
			Action:   ActAccept,
			Cause:    CauseRevision,
			Source:   st.Source,
			Revision: w.Revision,
			Reason:   plan.Reasonf(ReasonRevision, "deploying %s", st.Outcome.Change()),
		})
		return true
	}
	if st.Waits == nil || !st.Waits.SameAs(*why) {
		st.Waits = why
		action := ActWait
		if builds.IsBlocked(st) {
			action = ActBlock
		}
		s.addStep(Step{Action: action, Cause: CauseRevision, Source: st.Source, Revision: w.Revision, Reason: *why})
	}
	return false
}

// gateReason returns what a gated release waits for, or nil.
func (s *stackRun) gateReason(rel *state.Release) *state.Reason {
	if s.next.Approved == s.next.Wanted.Approval() {
		return nil
	}
	why, opens := deployment.ClosedGate(s.name, &rel.Stack, s.next.Wanted.Revision, s.now)
	if !opens.IsZero() {
		s.plan.WakeAt(s.name, plan.RecheckAt(s.now, opens))
	}
	return why
}
