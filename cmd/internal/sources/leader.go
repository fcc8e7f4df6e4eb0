package sources

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// leaderRoute serves a query about a stack on the leader, which alone has the repository of the stack's source.
func leaderRoute[In, Out any](
	host feature.Host, endpoint api.Endpoint[In, Out], stackOf func(In) string,
	serve func(context.Context, In, state.Source, api.StackHistory) (Out, error),
) api.Route {
	return endpoint.Handle(func(ctx context.Context, r api.Reader, q In) (out Out, err error) {
		history, err := r.History(stackOf(q)) // also checks that the stack exists and is in scope
		if err != nil {
			return out, err
		}
		ctx, cancel := context.WithTimeout(ctx, commitsTimeout)
		defer cancel()
		if leader, err := host.Peers.ForLeader(ctx, host.Fresh); err != nil {
			return out, err
		} else if leader != nil {
			return endpoint.Call(ctx, leader, q)
		}
		stack, _ := host.View().Stacks.Get(stackOf(q))
		source, _ := host.View().Sources.Get(stack.Value.Source)
		return serve(ctx, q, source.Value, history)
	})
}
