package reconcile

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// passGate applies the wanted release of a gated stack once it is approved or a sync window opens.
// It reports whether it did; the next plan then decides the services.
func (s *stackRun) passGate() bool {
	st, w := &s.next, s.next.Wanted
	rel := s.index().release(w.Release)
	if w.Removal() { // a removal uses the applied settings
		rel = s.index().applied(*st)
	}
	hasAwaitedReturn := hasChangedSinceRevert(st) && !isReturning(st)
	if hasAwaitedReturn {
		st.Pinned = nil
	}
	isPending := rel != nil && !isUpToDate(*st, w)
	followsHook := awaitsFailureHook(st) && !w.Removal()
	willRevert := followsHook && s.rollbackRelease() != nil
	gated := isPending && (hasAwaitedReturn || followsHook || rel.Stack.Gated() || hasBuilds(s.v, w.Release))
	frozen := st.Pinned != nil || st.Suspended != nil || suspendedInGit(w)
	if !gated || frozen || willRevert {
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
			Reason:   plan.Reasonf(ReasonRevision, "deploying %s", st.Outcome.Change()),
		})
		return true
	}
	if st.Waits == nil || !st.Waits.SameAs(*why) {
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
	if s.next.Approved == s.next.Wanted.Approval() {
		return nil
	}
	why, opens := closedGate(s.name, &rel.Stack, s.next.Wanted.Revision, s.now)
	if !opens.IsZero() {
		s.plan.WakeAt(s.name, plan.RecheckAt(s.now, opens))
	}
	return why
}

// closedGate returns what an unapproved change of a gated stack waits for, or nil, and the wall time at which
// that wait ends by itself.
func closedGate(name string, settings *manifest.Stack, rev manifest.Revision, now Now) (*state.Reason, time.Time) {
	approve := "`gitopsctl approve " + name + "`"
	if rev.Commit != "" { // a plan of uncommitted files has no commit
		approve = fmt.Sprintf("`gitopsctl approve %s --revision %s`", name, plan.ShortCommit(rev))
	}
	switch {
	case settings.Approval:
		return new(plan.Reasonf(ReasonApproval,
			"changes to this stack need approval: review `gitopsctl plan`, then run %s", approve)), time.Time{}
	case now.Calendar == nil:
		return new(plan.Reasonf(ReasonWindow, "cannot evaluate the sync windows: no calendar is configured")), time.Time{}
	}
	wall := now.Wall.UTC().Round(0)
	opens := settings.Opens(now.Calendar, wall)
	switch {
	case opens.Equal(wall):
		return nil, time.Time{}
	case opens.IsZero():
		return new(plan.Reasonf(ReasonWindow, "the sync windows never open").Advise("run %s to deploy now", approve)), time.Time{}
	}
	return new(plan.Reasonf(ReasonWindow, "the next sync window opens at %s", opens.Format(plan.TimeLayout)).
		Advise("run %s to deploy now", approve)), opens
}
