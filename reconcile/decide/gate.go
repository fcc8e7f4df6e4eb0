package decide

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// passGate applies the wanted release of a gated stack once it is approved, a sync window opens or its node is there.
// It reports whether it did; the next plan then decides the services.
func (s *stackRun) passGate() bool {
	st, w := &s.next, s.next.Wanted
	rel := s.ix.release(w.Release)
	if w.Removal() { // a removal uses the applied settings
		rel = s.ix.applied(*st)
	}
	mayResume := ties.WentBackWithOthers(st) && s.ties.MayResume(st)
	hasAwaitedReturn := (mayResume || deployment.HasChangedSinceRevert(st)) && !deployment.IsReturning(st)
	if hasAwaitedReturn {
		st.Pinned = nil
	}
	isPending := rel != nil && !deployment.IsUpToDate(*st, w)
	followsHook := deployment.AwaitsFailureHook(st) && !w.Removal()
	willRevert := followsHook && s.rollbackRelease() != nil
	isKept := change.IsKept(st) // it has passed its gate
	hasGate := isPending && (deployment.DeclaresGate(s.v, st, rel) || builds.AreNeeded(s.v, w.Release))
	gated := hasGate || isPending && (hasAwaitedReturn || followsHook || isKept)
	frozen := st.Pinned != nil || st.Suspended != nil || deployment.SuspendedInGit(w)
	if !gated || frozen || willRevert {
		st.Waits = nil
		return false
	}
	addStep := func(action plan.Action, cause plan.Cause, why state.Reason) {
		s.addStep(plan.Step{Action: action, Cause: cause, Source: st.Source, Revision: w.Revision, Reason: why})
	}
	if why := s.waitReason(rel); why != nil && !isKept {
		if st.Waits == nil || !st.Waits.SameAs(*why) {
			st.Waits = why
			action := plan.ActWait
			if builds.IsBlocked(st) {
				action = plan.ActBlock
			}
			addStep(action, plan.CauseRevision, *why)
		}
		return false
	}
	if w.Removal() && s.keepStack() {
		return false
	}
	st.Waits = nil
	st.Approved = ""
	if w.Removal() {
		src, _ := s.v.Sources.Get(st.Source)
		st.Removing = true
		st.Ties = nil
		st.Delay = state.Reason{}
		st.WithVolumes = volumes.ArePruned(*rel, src.Value.PruneVolumes)
		if hasGate || !isKept { // otherwise Accept has reported it
			addStep(plan.ActRemove, plan.CausePrune, w.Reasons[0])
		}
		return true
	}
	s.recordBuildPlatforms()
	s.relocations = append(accept.UpdateWanted(s.v, st), deployment.RestartRelocated(s.v, st, *rel, s.now.Log)...)
	deployment.Follow(st, state.Applied{Revision: w.Revision, Release: st.Wanted.Release}, s.now.Log)
	addStep(plan.ActAccept, plan.CauseRevision, plan.Reasonf(catalog.ReasonRevision, "deploying %s", st.Outcome.Change()))
	return true
}

// gateReason returns what a gated release waits for, or nil.
func (s *stackRun) gateReason(rel *state.Release) *state.Reason {
	if s.next.Approved == s.next.Wanted.Approval() {
		return nil
	}
	why, opens := deployment.ClosedGate(s.name, deployment.GateOf(s.v, &s.next, rel), s.next.Wanted.Revision, s.now)
	if !opens.IsZero() {
		s.plan.WakeAt(s.name, plan.RecheckAt(s.now, opens))
	}
	return why
}

// waitReason returns what the wanted release waits for: approval, then its node, then its builds, then a window.
func (s *stackRun) waitReason(rel *state.Release) *state.Reason {
	var why *state.Reason
	if deployment.GateOf(s.v, &s.next, rel).Gated() {
		why = s.gateReason(rel)
	}
	if why != nil && why.ID == catalog.StackApproval {
		return why
	}
	if absent := deployment.AwaitedNode(s.v, &rel.Stack); absent != nil && !s.next.Wanted.Removal() {
		return absent
	}
	return cmp.Or(s.buildReason(), why)
}

func (s *stackRun) buildReason() *state.Reason {
	var waiting []string
	for _, c := range builds.BuiltContainers(s.v, builds.SpecsOfRelease(s.v, s.next.Wanted.Release)...) {
		switch b := builds.Of(s.v, s.name, c); {
		case b.Phase == builds.BuildFailed || b.Error != "":
			return new(plan.Reasonf(catalog.BuildFailed, "the build of %s failed: %s", c.Name, b.Error).
				Advise("see `gitopsctl build logs %s/%s`; push a fix, or run `gitopsctl retry %[1]s`", s.name, b.Container))
		case b.Phase == builds.BuildPending && len(b.Builders(s.v)) == 0:
			return new(plan.Reasonf(catalog.BuildUnavailable, "%s must be built, but no server has BuildKit", c.Name).
				Advise("install buildkitd and buildctl in the PATH of gitopsd on a server"))
		case b.Awaits != "":
			waiting = append(waiting, c.Name+" (waiting for its "+b.Awaits+")")
		case b.Phase != builds.BuildSucceeded:
			waiting = append(waiting, c.Name)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	return new(plan.Reasonf(catalog.BuildRunning, "building %s", strings.Join(waiting, ", ")))
}

// recordBuildPlatforms restricts the wanted services to the platforms that they were built for.
func (s *stackRun) recordBuildPlatforms() {
	for hash, c := range builds.BuiltContainers(s.v, builds.SpecsOfRelease(s.v, s.next.Wanted.Release)...) {
		spec, _ := s.v.Specs.Get(hash)
		if only := []string{builds.Of(s.v, s.name, c).Platform}; c.Platform == "" && !slices.Equal(spec.Value.Platforms, only) {
			spec.Value.Platforms = only
			s.plan.Items = append(s.plan.Items, state.Item{state.Set(hash, spec.Value)})
		}
	}
}
