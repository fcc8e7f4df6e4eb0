package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// WordEvents rewords the steps of a plan that is about to be committed, whose messages become events. A step has its
// node in a field, which an event lacks.
func WordEvents(v *state.View, plan *Plan) {
	for i := range plan.Steps {
		if s := &plan.Steps[i]; s.Action == ActCreate && s.Reason.ID == rollout.ReasonMissing && s.Node != "" {
			s.Reason.Message = "created on " + v.NodeName(s.Node)
		}
	}
}
