package taskops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func startUnlessEjected(ctx context.Context, r feature.Request, payload struct{}) (api.Result, error) {
	v := r.Leader.View()
	if e, _ := v.Stacks.Get(r.Stack); v.AwaitsAdoption(r.Stack) && len(e.Value.Wanted.Reasons) > 0 &&
		e.Value.Wanted.Decision != state.DecisionAccepted {
		return api.Result{}, api.Conflictf("%s cannot start: %s; if it runs in Docker, run `gitopsctl adopt %[1]s`",
			r.Stack, e.Value.Wanted.Reasons[0].Message)
	}
	if v.IsEjected(r.Stack) && !r.Force {
		return api.Result{}, api.Conflictf("%s was ejected, so Docker has its newer data; run `gitopsctl adopt` to "+
			"return with that, or add --force to start on the stale copy", r.Stack)
	}
	return start(ctx, r, payload)
}

// abortEjection ends only the stop of an ejection, because policy has no say in it.
func abortEjection(ctx context.Context, r feature.Request, payload struct{}) (api.Result, error) {
	if hold, _ := state.Holds.Get(r.Leader.View(), HoldName(r.Stack)); hold.Value.Purpose != state.PurposeEjection {
		return api.Result{}, api.Conflictf("eject has not stopped %s; run `gitopsctl start %[1]s`", r.Stack)
	}
	return startUnlessEjected(ctx, r, payload)
}
