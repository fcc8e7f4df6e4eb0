package deployops

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// describePolicy asks the leader, which alone loads the policy source.
func (c *Commands) describePolicy(ctx context.Context, r api.Reader, _ struct{}) (api.PolicyInfo, error) {
	local := func(context.Context, struct{}) (api.PolicyInfo, error) {
		info, err := c.Reviewer.Describe()
		if info.Source == "" {
			info.Node, info.Directory = c.ID, c.PolicyDir
		}
		return info, err
	}
	info, err := peer.Call(ctx, c.Peers.Leader(ctx, c.Fresh), api.GetPolicy.Call, struct{}{}, local)
	return r.VisiblePolicy(info), err
}

func (c *Commands) checkHostPaths(ctx context.Context, _ api.Reader, q api.HostPathsQuery) ([]string, error) {
	return peer.Call(ctx, c.Peers.Leader(ctx, c.Fresh), api.CheckHostPaths.Call, q, c.Reviewer.CheckHostPaths)
}

// describeReplacedPolicy says what a new policy source takes the place of, which is the default directory.
func (c *Commands) describeReplacedPolicy(src state.Source) string {
	local := c.Reviewer.LocalPolicy()
	if !src.Policy || local == nil || local.Files() == "" {
		return ""
	}
	text := "; it replaces the policy in " + c.PolicyDir
	var stacks []string
	for _, x := range local.Overview().Exemptions {
		stacks = append(stacks, x.Stack+" from "+x.Rule)
	}
	if len(stacks) > 0 {
		text += ", so copy these exemptions to its " + policy.ExemptionsFile + ": " + state.ListSome(slices.Compact(stacks))
	}
	return text
}

func recordRefusal(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	return r.Commit(ctx, r.Reason)
}
