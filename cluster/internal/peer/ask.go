package peer

import (
	"context"
	"errors"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Answer is the response of one node.
type Answer[T any] struct {
	ID, Name string
	Value    T
	Err      error
}

// Ask queries nodes by ID concurrently: this one with local, and the others at an endpoint. A request that another
// node forwarded is answered for this node only.
func Ask[In, Out any](
	ctx context.Context, s Set, v *state.View, nodes []string,
	endpoint api.Endpoint[In, Out], in In, local func() (Out, error),
) []Answer[Out] {
	if api.CallerOf(ctx).Node != "" {
		nodes = []string{s.Self}
	}
	answers := make([]Answer[Out], len(nodes))
	var group sync.WaitGroup
	for i, id := range nodes {
		node, known := v.Nodes.Get(id)
		a := &answers[i]
		a.ID, a.Name = id, node.Value.Name
		group.Go(func() {
			switch {
			case id == s.Self:
				a.Value, a.Err = local()
			case !known || node.Value.Gone != nil || s.IsStandalone():
				a.Err = errors.New("the node is not reachable")
			default:
				var client *api.Client
				if client, a.Err = s.Client(id); a.Err == nil {
					a.Value, a.Err = endpoint.Call(ctx, client, in)
				}
			}
		})
	}
	group.Wait()
	return answers
}
