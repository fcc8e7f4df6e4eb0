package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file returns a whole stack to its stable release, and describes what a rollback has left.

// ReasonRollingBack is given until the stable release serves again.
const ReasonRollingBack = "rollout.rolling-back"

// revertTarget returns the stable release, if the stack may return to it.
func (s *stackRun) revertTarget() *state.Release {
	to := s.next.Stable
	if s.dry != nil || to == nil || to.Release == s.next.Applied.Release || s.next.Banned != nil {
		return nil
	}
	return s.index().release(to.Release)
}

// revert applies the stable release again, until the next change. It always returns true.
func (s *stackRun) revert(stable *state.Release, why state.Reason) bool {
	to, back := s.next.Stable, Move(s.v, &s.next, *stable, s.now.Log)
	if slices.ContainsFunc(back, func(c state.Change) bool {
		planned := s.plannedService(strings.TrimPrefix(c.Key, s.name+"/"))
		return !s.v.Services.Ref(c.Key).Value.Equal(state.ForFormat(planned, s.v.Format))
	}) {
		return true // this plan already writes these services
	}
	o := &s.next.Outcome
	if !isUnfinishedRollback(*o) {
		why.Message += NotUndone(s.v, s.name, s.next.Applied.Release, to.Release)
		transition(o, result{kind: state.RolledBack, why: why, to: to.Revision, isUnfinished: true}, s.now.Log)
		s.addStep(Step{Action: ActRollback, Cause: CauseRevision, Revision: to.Revision, Reason: why})
	}
	if h := s.release.Stack.Hooks; h != nil && h.OnFailure != "" && s.policyDenial().ID == "" &&
		s.rolloutResult(h.OnFailure) == turnWaits {
		return true // the failed release's hook runs first
	}
	pinned := describeRollback(ReasonRolledBack, s.name, *o)
	s.relocations = back
	beginDeployment(&s.next, *to, state.Trigger{}, s.now.Log)
	s.next.Pinned = &pinned
	return true
}

// splitsChange reports whether a rollback has left services that cannot reach each other, which nothing shows behind a
// published port: one side of a moved port is still new, or a name of the stable release is gone.
func (s *stackRun) splitsChange(stable *state.Release) bool {
	if s.next.Outcome.Kind != "" {
		return false
	}
	failed := slices.DeleteFunc(slices.Clone(s.names), func(name string) bool {
		return s.plannedService(name).Bad != s.release.Services[name]
	})
	if len(failed) == 0 || s.collectResults().rolledBack == nil {
		return false
	}
	if slices.ContainsFunc(stable.Names(), func(name string) bool { return s.canTakeBack(stable, name) }) {
		return true
	}
	changeOf := func(name string) (fields []manifest.Change) {
		if old := s.index().spec(stable.Services[name]); old != nil {
			_, fields = manifest.Compare(old, s.v.ServiceSpec(s.release.Services[name]))
		}
		return fields
	}
	movesFor := func(server, caller string) bool {
		before := s.plannedService(server).Baseline
		return before != nil && change.MovedContainerPort(before.Open, changeOf(server), changeOf(caller)) != ""
	}
	return slices.ContainsFunc(stillNew(s.v, &s.next), func(kept string) bool {
		return slices.ContainsFunc(failed, func(back string) bool { return movesFor(kept, back) || movesFor(back, kept) })
	})
}

// canTakeBack reports whether a removed service was stopped for a successor that has all its data, and has run no new
// image on it.
func (s *stackRun) canTakeBack(stable *state.Release, name string) bool {
	old := s.index().spec(stable.Services[name])
	e := s.v.Services.Ref(state.ServiceKey(s.name, name))
	if old == nil || e == nil || s.release.Services[name] != "" || !wasHandedOver(&e.Value) {
		return false
	}
	for _, vol := range s.v.Volumes.All() {
		if vol.Value.Kind == manifest.MountAnonymous && data.UsesVolume(s.name, old, vol.Value) {
			return false
		}
	}
	stored := data.Stored(s.v, &stable.Stack, old, nil)
	return slices.ContainsFunc(s.names, func(successor string) bool {
		spec := s.v.ServiceSpec(s.release.Services[successor])
		mounts := data.Mounts(&s.release.Stack, spec, nil)
		isLeftBehind := func(m data.Mount) bool { return !slices.ContainsFunc(mounts, m.Overlaps) }
		return stable.Services[successor] == "" && s.handedOverTo(name, stable.Services[name], spec) &&
			!slices.ContainsFunc(stored, isLeftBehind) && !s.migratedFromRelease(successor, spec, stable)
	})
}

// isUnrestored reports whether the stack was reverted, and its stable release has not served since.
func isUnrestored(s *state.Stack) bool {
	return WentBack(*s) && len(s.History) > 0 && isUnfinishedRollback(s.History[0])
}

// isReturning reports whether the stack is on its way back to the stable release. A new change waits for that.
func isReturning(s *state.Stack) bool { return isUnrestored(s) && s.Outcome.Kind == "" }

// awaitsFailureHook reports whether the stack starts its way back once its failure hook has run. A new change waits
// for both.
func awaitsFailureHook(s *state.Stack) bool { return isUnfinishedRollback(s.Outcome) && !s.Removing }

// hasChangedSinceRevert reports whether a reverted stack has accepted a release other than the one that failed.
func hasChangedSinceRevert(s *state.Stack) bool {
	isAccepted := s.Wanted.Decision == state.DecisionAccepted
	return WentBack(*s) && isAccepted && hasRevertEntry(s) && s.Wanted.Release != s.History[0].Release
}

// hasRevertEntry reports whether the history starts with the deployment that was reverted. Releases up to 0.4.0 wrote
// no entry if only a value had changed.
func hasRevertEntry(s *state.Stack) bool {
	if len(s.History) == 0 || s.History[0].Kind != state.RolledBack {
		return false
	}
	return s.History[0].Ended.IsZero() || s.Pinned != nil && s.Pinned.Cause == s.History[0].Reason.Cause
}

// stillNew returns the services that run a spec of the applied release which the stable one lacks. Jobs are left out.
func stillNew(v *state.View, s *state.Stack) (names []string) {
	if s.Stable == nil {
		return nil
	}
	applied, _ := v.Releases.Get(s.Applied.Release)
	stable, _ := v.Releases.Get(s.Stable.Release)
	for _, name := range applied.Value.Names() {
		hash := applied.Value.Services[name]
		svc, _ := v.Services.Get(state.ServiceKey(s.Name, name))
		spec, _ := v.Specs.Get(hash)
		if svc.Value.Target == hash && hash != stable.Value.Services[name] && !spec.Value.Service.Job() {
			names = append(names, name)
		}
	}
	return names
}

// describeRollback describes a RolledBack outcome.
func describeRollback(id, stack string, o state.Outcome) state.Reason {
	prefix := fmt.Sprintf("%s was rolled back to %s: ", o.Revision, o.To)
	if o.Trigger.Kind != "" {
		prefix = fmt.Sprintf("%s was rolled back: ", o.Trigger)
	}
	return passOn(id, prefix, o.Reason).Advise("%s", NextStep(stack, o))
}

// NextStep returns the advice for a deployment that was rolled back. It depends on what changed, and on what is to
// blame for the failure.
func NextStep(stack string, o state.Outcome) string {
	retry := "run `gitopsctl retry " + stack + "`"
	traits := state.TraitsOf(o.Reason.ID)
	switch {
	case o.Trigger.IsValue():
		return correctionOf(stack, o.Trigger) + "; if the value is right, " + retry
	case o.Reason.ID == ReasonRouteErrors:
		return traits.Next(stack) + ", and push a fix; if the commit is right, " + retry +
			"; if the errors are intended, set `x-gitops: {rollout: {checkAnswers: false}}`"
	case traits.Fault == state.FaultUnknown:
		return "push a fix, or " + retry + " if the commit is right"
	case traits.Fault == state.FaultOutside, traits.Fault == state.FaultCluster:
		return "push a fix, or remove the cause and " + retry
	}
	return "push a fix to try again"
}
