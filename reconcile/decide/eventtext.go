package decide

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// WordEvents rewords the steps of a plan that is about to be committed, whose messages become events. A step has its
// node in a field, which an event lacks. It drops the ticks of frequent jobs, which would displace all other events.
func WordEvents(v *state.View, planned *plan.Plan) {
	planned.Steps = slices.DeleteFunc(slices.Clone(planned.Steps), func(s plan.Step) bool { return isFrequentTick(v, &s) })
	for i := range planned.Steps {
		if s := &planned.Steps[i]; s.Action == plan.ActCreate && s.Reason.ID == catalog.TaskMissing && s.Node != "" {
			s.Reason.Message = "created on " + v.NodeName(s.Node)
		}
	}
}

// isFrequentTick reports whether a step starts a run less than an hour after the job's previous tick.
func isFrequentTick(v *state.View, s *plan.Step) bool {
	if s.Reason.ID != jobs.ReasonTick {
		return false
	}
	e, _ := v.Services.Get(state.ServiceKey(s.Stack, s.Service))
	ticks := e.Value.Ticks
	hasRun := e.Value.Gen > 0
	return hasRun && ticks != nil && ticks.Next.Sub(ticks.Until) < time.Hour
}
