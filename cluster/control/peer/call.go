package peer

import (
	"context"
	"errors"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// defaultTimeout is how long another node has to respond if the context has no deadline.
const defaultTimeout = 30 * time.Second

var errStandalone = errors.New("this node has no cluster port")

// Target is the node that serves a request.
type Target struct {
	set    Set
	node   string
	isLong bool
}

// Node selects a node by ID.
func (s Set) Node(id string) Target { return Target{set: s, node: id} }

// Forward selects a node by ID, or this one if the ID is empty or the request of ctx may not be passed on.
func (s Set) Forward(ctx context.Context, id string) Target {
	if id == "" || !s.CanForward(ctx) {
		id = s.Self
	}
	return s.Node(id)
}

// Leader is [Set.Forward] to the leader.
func (s Set) Leader(ctx context.Context, fresh api.Fresh) Target {
	leader, _ := fresh.Voters()
	return s.Forward(ctx, leader)
}

// NodeOf is [Set.Forward] to the node of a task. An unknown task selects this node.
func (s Set) NodeOf(ctx context.Context, v *state.View, task string) Target {
	if t, ok := v.Tasks.Get(task); ok && s.CanForward(ctx) {
		return s.Node(t.Value.Node)
	}
	return s.Node(s.Self)
}

// Long waives the default deadline, for work that the serving node limits itself.
func (t Target) Long() Target {
	t.isLong = true
	return t
}

// Client returns a client for the node, or nil if it is this one. It is for streams, which need their own limit.
func (t Target) Client() (*api.Client, error) {
	switch {
	case t.node == t.set.Self:
		return nil, nil
	case t.set.IsStandalone():
		return nil, errStandalone
	}
	return t.set.Client(t.node)
}

// Remote sends a request to another node. [api.Endpoint.Call] is one.
type Remote[In, Out any] func(context.Context, *api.Client, In) (Out, error)

// Method returns the Remote for a method of the client.
func Method[In, Out any](method func(*api.Client, context.Context, In) (Out, error)) Remote[In, Out] {
	return func(ctx context.Context, c *api.Client, in In) (Out, error) { return method(c, ctx, in) }
}

// Call serves a request with local if the target is this node, and with remote otherwise. Another node has until the
// deadline of ctx, or 30 seconds if there is none.
func Call[In, Out any](
	ctx context.Context, t Target, remote Remote[In, Out], in In, local func(context.Context, In) (Out, error),
) (out Out, err error) {
	client, err := t.Client()
	if err != nil {
		return out, err
	}
	if client == nil {
		return local(ctx, in)
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline && !t.isLong {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultTimeout)
		defer cancel()
	}
	return remote(ctx, client, in)
}
