package forecast

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ReasonLoss is the warning of a step that takes a name, port or route away from clients.
const ReasonLoss = "plan.loss"

// addLosses warns of what clients lose, in the step of the service that had it.
func addLosses(steps []plan.Step, r *change.Revision, files change.MountedFiles) {
	updates := map[string]change.Update{}
	stepOf := map[string]*plan.Step{}
	for i := range steps {
		s := &steps[i]
		key := state.ServiceKey(s.Stack, s.Service)
		if s.Service == "" || s.Volume != "" || !s.Changes() || stepOf[key] != nil {
			continue
		}
		svc, _ := r.View.Services.Get(key)
		update := change.Update{Stack: s.Stack, Service: s.Service, Old: r.View.FindSpec(svc.Value.Target)}
		if s.Action != plan.ActRemove {
			next := r.Rendered(s.Stack)
			if next == nil {
				continue
			}
			update.Next = next.Service(s.Service)
		}
		updates[key] = update
		stepOf[key] = s
	}
	losses := r.Losses(updates, files)
	for _, key := range state.Keys(losses) {
		for _, text := range losses[key] {
			stepOf[key].Warnings = append(stepOf[key].Warnings, state.Reason{ID: ReasonLoss, Message: text})
		}
	}
}
