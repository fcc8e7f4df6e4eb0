package reconcile

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file is the only one that writes an outcome. docs/architecture.md has the state diagram.

// result is a state of a deployment. The zero value means that it is in progress.
type result struct {
	kind state.OutcomeKind
	why  state.Reason
	to   manifest.Revision
	// isUnfinished marks a rollback of the whole stack that has only begun. It is stored as RolledBack without an end.
	isUnfinished bool
}

// transition moves an outcome to another state. A new reason for the same state keeps the time of its end.
func transition(o *state.Outcome, r result, now time.Time) {
	switch {
	case r.kind == "" || r.isUnfinished:
		o.Ended = time.Time{}
	case r.kind != o.Kind || o.Ended.IsZero():
		o.Ended = now
	}
	o.Kind = r.kind
	o.Reason = r.why
	o.To = r.to
}

func isUnfinishedRollback(o state.Outcome) bool {
	return o.Kind == state.RolledBack && o.To.Commit != "" && o.Ended.IsZero()
}

// Follow makes a release the stack's applied one. The previous outcome moves to the history: as
// Superseded if unfinished, and as Deployed if it only stalled afterwards.
func Follow(s *state.Stack, to state.Applied, now time.Time) {
	var trigger state.Trigger
	if to.Release == s.Wanted.Release {
		trigger = s.Wanted.Trigger
	}
	beginDeployment(s, to, trigger, now)
	endRollback(s, state.Stalled, now) // it was still waiting for its failure hook
}

func beginDeployment(s *state.Stack, to state.Applied, trigger state.Trigger, now time.Time) {
	next := state.Outcome{Revision: to.Revision, Release: to.Release, Started: now, Trigger: trigger}
	endRollback(s, state.Stalled, now) // the previous version has not served again
	if s.Applied != nil && isSeparateDeployment(s.Outcome, next) {
		archiveOutcome(s, next)
	}
	s.Applied = &to
	s.Outcome = next
	s.Back = nil
	s.Banned = nil
	s.Down = state.Reason{}
}

// isSeparateDeployment reports whether next gets its own entry in the history. A retry does not, and neither does a
// value that an unfinished commit was waiting for.
func isSeparateDeployment(last, next state.Outcome) bool {
	if last.Revision != next.Revision || isUnfinishedRollback(last) || next.Trigger.Kind == state.TriggerImage {
		return true
	}
	return last.Release != next.Release && (last.Trigger.Kind != "" || next.Trigger.Kind != "")
}

// archiveOutcome adds the current outcome to the history.
func archiveOutcome(s *state.Stack, next state.Outcome) {
	last := s.Outcome
	isRepeated := slices.ContainsFunc(s.History, func(o state.Outcome) bool {
		return o.Revision == last.Revision && o.Release == last.Release
	})
	switch {
	case isUnanswered(last.Reason): // it never served
	case stalledByOutage(s), isStableStalled(s) && !isRepeated: // for example, a manual job run failed
		transition(&last, result{kind: state.Deployed}, last.Ended)
	case last.Kind == "":
		why := plan.Reasonf(ReasonRevision, "superseded by %s before it was ready", next.Change())
		transition(&last, result{kind: state.Superseded, why: why}, next.Started)
	}
	s.History = append([]state.Outcome{last}, s.History...)
	if oldest := state.KeepHistory; len(s.History) > oldest {
		if s.History[oldest].Release == next.Release { // completedBefore needs this entry
			oldest--
		}
		s.History = slices.Delete(s.History, oldest, oldest+1)
	}
}

// endRollback ends the rollback of the whole stack, and reports whether one was under way.
func endRollback(s *state.Stack, kind state.OutcomeKind, now time.Time) bool {
	if len(s.History) == 0 || !isUnfinishedRollback(s.History[0]) {
		return false
	}
	s.History = slices.Clone(s.History)
	failed := &s.History[0]
	transition(failed, result{kind: kind, why: failed.Reason, to: failed.To}, now)
	return true
}

// Deployments returns the outcomes of a stack as users see them, newest first. The automatic return to the stable
// release is part of the deployment that failed: that one is in progress, with To set, until the return has ended.
func Deployments(s state.Stack) []state.Outcome {
	if s.Applied == nil {
		return s.History
	}
	latest, isFromHistory := latestDeployment(&s)
	if isFromHistory {
		s.History = s.History[1:]
	}
	return append([]state.Outcome{latest}, s.History...)
}

func latestDeployment(s *state.Stack) (o state.Outcome, isFromHistory bool) {
	o = s.Outcome
	if WentBack(*s) && len(s.History) > 0 && s.History[0].Kind == state.RolledBack {
		isFromHistory = o.Kind == state.Deployed || isUnfinishedRollback(s.History[0])
	}
	if isFromHistory {
		o = s.History[0]
	}
	switch {
	case !isUnfinishedRollback(o):
	case isFromHistory && s.Outcome.Kind != "":
		transition(&o, result{kind: s.Outcome.Kind, why: s.Outcome.Reason, to: o.To}, s.Outcome.Ended)
	default:
		why := plan.PassOn(ReasonRollingBack, o.Change()+" is being rolled back: ", o.Reason)
		transition(&o, result{why: why, to: o.To}, time.Time{})
	}
	return o, isFromHistory
}
