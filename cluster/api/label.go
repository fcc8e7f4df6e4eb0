package api

import (
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// What people read instead of an outcome or an ending that would mislead them.
const (
	LabelPartlyRolledBack  = verdict.LabelPartlyRolledBack
	LabelAwaitingPromotion = verdict.LabelAwaitingPromotion
	LabelCanaryFailing     = verdict.LabelCanaryFailing
)

// LabelOf returns the label of a stack's latest deployment, or "" if its outcome says it all.
func LabelOf(s *status.StackStatus) string { return verdict.LabelOf(s) }

// LabelOfStep returns the label of a rollout that waits for an operator with this reason, or "".
func LabelOfStep(why state.Reason) string { return verdict.LabelOfStep(why) }

// VersionsOf lists the commit that each changed service runs after a partial rollback. Otherwise it returns "".
func VersionsOf(s *status.StackStatus) string { return verdict.VersionsOf(s) }

// labelsOf returns [StackHistory.Labels], up to the last one that is not empty.
func labelsOf(v *state.View, stack string, outcomes []state.Outcome) []string {
	labels := make([]string, len(outcomes))
	count := 0
	for i, o := range outcomes {
		if labels[i] = verdict.LabelOfOutcome(o); i == 0 {
			labels[i] = LabelOf(stackStatus(v, stack))
		}
		if labels[i] != "" {
			count = i + 1
		}
	}
	return labels[:count]
}
