package verdict

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HadFailedBefore reports whether the stack had failed, was down or had a canary before a commit began to change other
// stacks, so that it does not count against that commit. began is zero for a commit that changes no stack, which may have
// been meant as the fix.
func (v Verdict) HadFailedBefore(s *status.StackStatus, commit manifest.Revision, began time.Time) bool {
	switch {
	case began.IsZero(), s.Outcome.Revision == commit:
		return false
	case s.DeniedAsDeployed, isOnlyOff(s, commit):
		return true
	case v.IsHeld():
		return false
	case v.End == EndBlocked: // its rollout waits for promotion
		return s.Outcome.Started.Before(began)
	}
	end := Ending(s.Outcome.Kind)
	hadFailed := (end == EndRolledBack || end == EndStalled) && s.Outcome.Ended.Before(began)
	hasFailedAgain := s.Outcome.IsRetry && v.End == EndRolledBack
	wasDown := v.Failure != nil && !v.Failure.Since.IsZero() && v.Failure.Since.Before(began)
	return hadFailed || hasFailedAgain || wasDown
}

// isOnlyOff reports whether the machine of a listed stack is off, and no change of a revision waits for it.
func isOnlyOff(s *status.StackStatus, of manifest.Revision) bool {
	isUnchanged := s.Sync == status.Synced || s.ChangedAt != "" && s.ChangedAt != of.Commit
	return s.AbsentNode != "" && s.AbsentNode == s.Node && !s.Undecided && isUnchanged
}
