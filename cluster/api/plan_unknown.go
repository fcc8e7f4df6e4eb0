package api

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleMergeUnchecked is the problem of a pull request whose merge commit may lack a trusted signature.
const RuleMergeUnchecked = "plan.merge-unchecked"

// Unknowns lists what the plan could not check, and what may therefore stop its deployment. A missing image is among
// them, because CI may push it after the merge.
func (p Preview) Unknowns() (all []state.Reason) {
	for _, problem := range p.Problems {
		isUnchecked := slices.Contains([]string{manifest.RuleStoreUnread, RuleMergeUnchecked, ReasonImageUnchecked}, problem.Rule)
		if isUnchecked && problem.Severity != manifest.Error {
			all = append(all, state.Reason{ID: problem.Rule, Message: problem.Message})
		}
	}
	for _, step := range p.Steps {
		for _, warning := range step.Warnings {
			if warning.ID == ReasonImageMissing || warning.ID == ReasonImageUnchecked {
				all = append(all, warning)
			}
		}
	}
	return all
}
