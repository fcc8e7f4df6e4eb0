package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// policyFeature reports on the policy in force, and records refused requests.
func (n *Node) policyFeature() feature.Feature {
	return feature.Feature{
		Routes:     []api.Route{api.GetPolicy.Handle(n.describePolicy)},
		Operations: []feature.Operation{feature.On(api.RecordRefusal, recordRefusal)},
		Notices:    func(v *state.View) []api.Notice { return n.reviewer.Notices(v) },
		Metrics:    func(emit api.Emit) { n.reviewer.Metrics(emit) },
	}
}

// describePolicy asks the leader, which alone loads the policy source.
func (n *Node) describePolicy(ctx context.Context, r api.Reader, _ struct{}) (api.PolicyInfo, error) {
	local := func(context.Context, struct{}) (api.PolicyInfo, error) { return n.reviewer.Describe() }
	info, err := peer.Call(ctx, n.peers.Leader(ctx, n), api.GetPolicy.Call, struct{}{}, local)
	return r.VisiblePolicy(info), err
}

func recordRefusal(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	return r.Commit(ctx, r.Reason)
}

// SetOwnPolicy replaces [Config.Policy] and reviews all stacks with it. After an error, the last policy stays in force.
func (n *Node) SetOwnPolicy(ctx context.Context, src policy.Source) error {
	if err := n.reviewer.SetLocalPolicy(ctx, src); err != nil {
		return err
	}
	if _, isLeader := n.cfg.Store.Leading(); !isLeader {
		n.reviewer.UseLocalPolicy()
		return nil
	}
	return n.runInLeaderLoop(ctx, func(l *leader) error { return l.admission.SetPolicy(ctx, n.reviewer.LocalPolicy()) })
}
