package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/data/writtenfiles"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// refreshWritesFor asks the nodes for their latest writes before an operation that could leave them behind.
func (n *Node) refreshWritesFor(ctx context.Context, op api.Operation) {
	if !op.Kind.Has(api.MovesTasks) {
		return
	}
	v := n.View()
	node, _ := api.FindNode(v, op.Node) // the operation reports an unknown node
	if op.Kind == api.MoveVolume.Kind {
		vol, _ := v.Volumes.Get(op.Volume)
		node = vol.Value.Node
	}
	n.refreshWrites(ctx, func(t *state.Task) bool { return t.Node == node })
}

// refreshWritesOf does the same before a revision of a source is planned or accepted.
func (n *Node) refreshWritesOf(ctx context.Context, source string) {
	v := n.View()
	n.refreshWrites(ctx, func(t *state.Task) bool {
		stack := v.Stacks.Ref(t.Stack)
		return stack != nil && stack.Value.Source == source
	})
}

// refreshWrites does not fail, because a broken node must not prevent its own drain, or the commit that repairs it.
func (n *Node) refreshWrites(ctx context.Context, matches func(*state.Task) bool) {
	if err := writtenfiles.Refresh(ctx, n.Host(), matches); err != nil && ctx.Err() == nil {
		n.log.Warn("using the last report of written repository mounts", "err", err)
	}
}

func (n *Node) lookAtDisks(
	ctx context.Context, b *manifest.Bundle, reviews map[string]accept.Review,
) map[data.MountChange]data.MountFinding {
	return disklook.Ask(ctx, n.Host(), b, reviews)
}

func (n *Node) lookAtHosts(ctx context.Context) func(state.HostLook) state.HostLook {
	return disklook.AskHosts(ctx, n.Host())
}
