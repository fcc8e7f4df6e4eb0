// Package peer serves a request on this node or sends it to others: [Call] to one node, and [Ask] to several.
//
// A request travels one hop at most: a node that serves another node never fans out itself.
package peer

import (
	"context"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Dialer provides API clients for other nodes.
type Dialer interface {
	// Client returns the shared client for a node ID. The caller must not close it.
	Client(id string) (*api.Client, error)
}

// Set is the rest of the cluster as seen from one node.
type Set struct {
	Dialer        // nil on a standalone node
	Self   string // ID of this node
}

// IsStandalone reports whether this node can never have peers.
func (s Set) IsStandalone() bool { return s.Dialer == nil }

// CanForward reports whether the request of ctx may be passed on to other nodes.
func (s Set) CanForward(ctx context.Context) bool {
	return !s.IsStandalone() && api.CallerOf(ctx).Node == ""
}

// WithTasks returns the other live nodes that have a matching task.
func (s Set) WithTasks(ctx context.Context, v *state.View, matches func(state.Task) bool) []string {
	if !s.CanForward(ctx) {
		return nil
	}
	has := map[string]bool{}
	for _, t := range v.Tasks.All() {
		e, ok := v.Nodes.Get(t.Value.Node)
		isLivePeer := ok && e.Value.Gone == nil && t.Value.Node != s.Self
		if isLivePeer && matches(t.Value) {
			has[t.Value.Node] = true
		}
	}
	return slices.Sorted(maps.Keys(has))
}

// ForLeader returns a client for the leader, or nil if the request is served locally.
func (s Set) ForLeader(ctx context.Context, fresh api.Fresh) (*api.Client, error) {
	return s.Leader(ctx, fresh).Client()
}

// ForTask returns a client for the node of a task, or nil if the request is served locally. It is for sessions, which
// cannot be repeated. So it first sends a request that can, and that discards the connections from before a reboot.
func (s Set) ForTask(ctx context.Context, v *state.View, task string) (*api.Client, error) {
	target := s.NodeOf(ctx, v, task)
	client, err := target.Client()
	if client == nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()
	if _, err := client.Ping(ctx); err != nil {
		return nil, api.Conflictf("node %s does not respond, so nothing was started: %v", v.NodeName(target.node), err)
	}
	return client, nil
}
