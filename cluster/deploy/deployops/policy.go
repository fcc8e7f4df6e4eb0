package deployops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
)

// describePolicy asks the leader, which alone loads the policy source.
func (c *Commands) describePolicy(ctx context.Context, r api.Reader, _ struct{}) (api.PolicyInfo, error) {
	local := func(context.Context, struct{}) (api.PolicyInfo, error) { return c.Reviewer.Describe() }
	info, err := peer.Call(ctx, c.Peers.Leader(ctx, c.Fresh), api.GetPolicy.Call, struct{}{}, local)
	return r.VisiblePolicy(info), err
}

func recordRefusal(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	return r.Commit(ctx, r.Reason)
}
