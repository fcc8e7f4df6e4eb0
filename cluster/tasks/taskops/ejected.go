package taskops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
)

func startUnlessEjected(ctx context.Context, r feature.Request, payload struct{}) (api.Result, error) {
	if r.Leader.View().IsEjected(r.Stack) && !r.Force {
		return api.Result{}, api.Conflictf("%s was ejected, so Docker has its newer data; run `gitopsctl adopt` to "+
			"return with that, or add --force to start on the stale copy", r.Stack)
	}
	return start(ctx, r, payload)
}
