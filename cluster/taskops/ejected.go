package taskops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// IsEjected reports whether Docker has taken over a stack. Starting any of its services ends that.
func IsEjected(v *state.View, stack string) bool {
	hold, _ := state.Holds.Get(v, HoldName(stack))
	return hold.Value.IsEjected
}

func startUnlessEjected(ctx context.Context, r feature.Request, payload struct{}) (api.Result, error) {
	if IsEjected(r.Leader.View(), r.Stack) && !r.Force {
		return api.Result{}, api.Conflictf("%s was ejected, so Docker has its newer data; run `gitopsctl adopt` to "+
			"return with that, or add --force to start on the stale copy", r.Stack)
	}
	return start(ctx, r, payload)
}
