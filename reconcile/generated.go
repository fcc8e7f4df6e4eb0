package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonGeneratedLost is given when a chart would use existing data with other generated values.
const ReasonGeneratedLost = manifest.RuleGeneratedLost

// checkGeneratedValues reports whether the revision needs approval because rendering has found such a chart.
func (a *acceptance) checkGeneratedValues() (state.Reason, bool) {
	var found []string
	for _, p := range a.in.Bundle.Problems {
		if p.Rule == manifest.RuleGeneratedLost && a.revision.Rendered(p.Stack) != nil && a.checkStackOwner(p.Stack).ID == "" {
			found = append(found, "in stack "+p.Stack+", "+p.Message)
		}
	}
	return plan.Reasonf(ReasonGeneratedLost, "%s", state.ListSome(found)), len(found) > 0
}
