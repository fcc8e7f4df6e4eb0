package peer

import (
	"context"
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
	return Each(v, nodes, func(id string) (out Out, err error) {
		if id != s.Self && s.isAbsent(v, id) {
			return out, ErrAbsent
		}
		return Call(ctx, s.Node(id), endpoint.Call, in, func(context.Context, In) (Out, error) { return local() })
	})
}

// Each calls ask for all nodes concurrently, and returns the answers in the order of the nodes.
func Each[Out any](v *state.View, nodes []string, ask func(id string) (Out, error)) []Answer[Out] {
	answers := make([]Answer[Out], len(nodes))
	var group sync.WaitGroup
	for i, id := range nodes {
		node, _ := v.Nodes.Get(id)
		answers[i] = Answer[Out]{ID: id, Name: node.Value.Name}
		group.Go(func() { answers[i].Value, answers[i].Err = ask(id) })
	}
	group.Wait()
	return answers
}

func (s Set) isAbsent(v *state.View, id string) bool {
	node, isKnown := v.Nodes.Get(id)
	return !isKnown || node.Value.Gone != nil || s.IsStandalone()
}
