package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ResetRollouts returns the changes that make a stopped stack deploy as if for the first time. Earlier
// failures and completed jobs are forgotten, because they concern data that has been replaced.
func ResetRollouts(v *state.View, stack string, now time.Time) (item state.Item) {
	e, _ := v.Stacks.Get(stack)
	if e.Value.Applied == nil {
		return nil
	}
	for id, task := range v.Tasks.Below(stack + "/") {
		item = append(item, plan.DeleteTask(v, id, task.Version)...)
	}
	retired, _ := v.Retired.Get(state.RetiredKey)
	for key, service := range v.Services.Below(stack + "/") {
		retired.Value.Gen = max(retired.Value.Gen, service.Value.Gen)
		item = append(item, state.Delete[state.Service](key, service.Version))
	}
	next := e.Value
	next.Stable, next.History = nil, nil
	deployment.Follow(&next, *next.Applied, now)
	return append(item, state.Put(state.RetiredKey, retired.Version, retired.Value), state.Put(stack, e.Version, next))
}
