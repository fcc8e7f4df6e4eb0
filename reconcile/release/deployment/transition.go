package deployment

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file is the only one that writes an outcome. docs/architecture.md has the state diagram.

// Result is a state of a deployment. The zero value means that it is in progress.
type Result struct {
	Kind state.OutcomeKind
	Why  state.Reason
	To   manifest.Revision
	// Working is stored when the kind changes; see [state.Outcome.Working].
	Working string
	// isUnfinished marks a rollback of the whole stack that has only begun. It is stored as RolledBack without an end.
	IsUnfinished bool
}

// Transition moves an outcome to another state. A new reason for the same state keeps the time of its end.
func Transition(o *state.Outcome, r Result, now time.Time) {
	switch {
	case r.Kind == "" || r.IsUnfinished:
		o.Ended = time.Time{}
	case r.Kind != o.Kind || o.Ended.IsZero():
		o.Ended = now
	}
	if r.Kind != o.Kind {
		o.Working = r.Working
	}
	o.Kind = r.Kind
	o.Reason = r.Why
	o.To = r.To
}

// IsUnfinishedRollback reports whether a rollback of the whole stack has begun and not ended.
func IsUnfinishedRollback(o state.Outcome) bool {
	return o.Kind == state.RolledBack && o.To.Commit != "" && o.Ended.IsZero()
}

// Follow makes a release the stack's applied one. The previous outcome moves to the history: as
// Superseded if unfinished, and as Deployed if it only stalled afterwards.
func Follow(s *state.Stack, to state.Applied, now time.Time) {
	var trigger state.Trigger
	if to.Release == s.Wanted.Release {
		trigger = s.Wanted.Trigger
	}
	Begin(s, to, trigger, now)
	EndRollback(s, state.Stalled, now) // it was still waiting for its failure hook
}

// MarkRetry records that the deployment which has just begun is an automatic retry.
func MarkRetry(s *state.Stack) { s.Outcome.IsRetry = true }

// Begin applies a release and starts its outcome. The previous one moves to the history.
func Begin(s *state.Stack, to state.Applied, trigger state.Trigger, now time.Time) {
	next := state.Outcome{Revision: to.Revision, Release: to.Release, Started: now, Trigger: trigger}
	EndRollback(s, state.Stalled, now) // the previous version has not served again
	if s.Applied != nil && isSeparateDeployment(s.Outcome, next) {
		archiveOutcome(s, next)
	}
	if s.Applied != nil && s.Applied.Release != to.Release {
		s.Denial = nil
	}
	s.Applied = &to
	s.Outcome = next
	s.Back = nil
	s.Banned = nil
	s.Settled = time.Time{}
	if s.Ties != nil {
		ties := *s.Ties
		ties.IsReady = false
		ties.IsReleased = false
		s.Ties = &ties
	}
}

// isSeparateDeployment reports whether next gets its own entry in the history. A retry does not, unless a later commit
// was deployed without the failed update. Neither does a value that an unfinished commit was waiting for.
func isSeparateDeployment(last, next state.Outcome) bool {
	isPartial := last.Kind == state.Deployed && last.Working != ""
	isRefresh := next.Trigger.Kind == state.TriggerImage && (next.Trigger.Digests == "" || next.Trigger != last.Trigger)
	if last.Revision != next.Revision || isPartial || IsUnfinishedRollback(last) || isRefresh {
		return true
	}
	return last.Release != next.Release && (last.Trigger.Kind != "" || next.Trigger.Kind != "")
}

// archiveOutcome adds the current outcome to the history.
func archiveOutcome(s *state.Stack, next state.Outcome) {
	last := s.Outcome
	// A return to the stable release may have other secrets than the deployment that made it stable.
	isRepeated := slices.ContainsFunc(s.History, func(o state.Outcome) bool {
		isSameChange := o.Release == last.Release || last.Trigger.Kind == ""
		return o.Kind == state.Deployed && o.Revision == last.Revision && isSameChange
	})
	switch {
	case isUnanswered(last.Reason): // it never served
	case isStableStalled(s) && !isRepeated: // for example, a node was lost, or a manual job run failed
		Transition(&last, Result{Kind: state.Deployed}, last.Ended)
	case last.Kind == "":
		why := plan.Reasonf(catalog.ReasonRevision, "superseded by %s before it was ready", next.Change())
		Transition(&last, Result{Kind: state.Superseded, Why: why}, next.Started)
	}
	s.History = append([]state.Outcome{last}, s.History...)
	if oldest := state.KeepHistory; len(s.History) > oldest {
		if o := s.History[oldest]; o.Release == next.Release || o.Kind == state.Deployed && o.Revision == next.Revision {
			oldest-- // a rollback needs this entry for its jobs and its own result
		}
		s.History = slices.Delete(s.History, oldest, oldest+1)
	}
}

// EndRollback ends the rollback of the whole stack, and reports whether one was under way.
func EndRollback(s *state.Stack, kind state.OutcomeKind, now time.Time) bool {
	if len(s.History) == 0 || !IsUnfinishedRollback(s.History[0]) {
		return false
	}
	s.History = slices.Clone(s.History)
	failed := &s.History[0]
	Transition(failed, Result{Kind: kind, Why: failed.Reason, To: failed.To}, now)
	return true
}

// All returns the outcomes of a stack as users see them, newest first. The automatic return to the stable
// release is part of the deployment that failed: that one is in progress, with To set, until the return has ended.
func All(s state.Stack) []state.Outcome {
	if s.Applied == nil {
		return s.History
	}
	latest, isFromHistory := Latest(&s)
	if isFromHistory {
		s.History = s.History[1:]
	}
	return append([]state.Outcome{latest}, s.History...)
}

// Latest returns the first outcome of [All], and whether it is stored in the history.
func Latest(s *state.Stack) (o state.Outcome, isFromHistory bool) {
	o = s.Outcome
	if WentBack(*s) && len(s.History) > 0 && s.History[0].Kind == state.RolledBack {
		isFromHistory = o.Kind == state.Deployed || IsUnfinishedRollback(s.History[0])
	}
	if isFromHistory {
		o = s.History[0]
	}
	switch {
	case !IsUnfinishedRollback(o):
	case isFromHistory && s.Outcome.Kind != "":
		Transition(&o, Result{Kind: s.Outcome.Kind, Why: s.Outcome.Reason, To: o.To}, s.Outcome.Ended)
	default:
		why := plan.PassOn(catalog.RolloutRollingBack, o.Change()+" is being rolled back: ", o.Reason)
		Transition(&o, Result{Why: why, To: o.To}, time.Time{})
	}
	return o, isFromHistory
}

// NewTrigger returns the trigger for the changed names, which is zero if there are none.
func NewTrigger(kind state.TriggerKind, names []string) state.Trigger {
	if len(names) == 0 {
		return state.Trigger{}
	}
	return state.Trigger{Kind: kind, Names: strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")}
}
