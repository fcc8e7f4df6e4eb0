package deployops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/data/writtenfiles"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// refreshWritesFor asks the nodes for their latest writes before an operation that could leave them behind.
func (c *Commands) refreshWritesFor(ctx context.Context, op api.Operation) error {
	if !op.Kind.Has(api.MovesTasks) {
		return nil
	}
	v := c.View()
	node, _ := api.FindNode(v, op.Node) // the operation reports an unknown node
	if op.Kind == api.MoveVolume.Kind {
		vol, _ := v.Volumes.Get(op.Volume)
		node = vol.Value.Node
	}
	c.refreshWrites(ctx, func(t *state.Task) bool { return t.Node == node })
	return nil
}

// refreshWritesOf does the same before a revision of a source is planned or accepted.
func (c *Commands) refreshWritesOf(ctx context.Context, source string) {
	v := c.View()
	c.refreshWrites(ctx, func(t *state.Task) bool {
		stack := v.Stacks.Ref(t.Stack)
		return stack != nil && stack.Value.Source == source
	})
}

// refreshWrites does not fail, because a broken node must not prevent its own drain, or the commit that repairs it.
func (c *Commands) refreshWrites(ctx context.Context, matches func(*state.Task) bool) {
	if err := writtenfiles.Refresh(ctx, c.Host, matches); err != nil && ctx.Err() == nil {
		c.Logger.Warn("using the last report of written repository mounts", "err", err)
	}
}

// AskNodes makes a reviewer query disks and images through c, whose fields need not be set yet.
func (c *Commands) AskNodes(cfg *admission.Config) {
	cfg.AskNodes = c.refreshWritesOf
	cfg.UndoNotes = func(ctx context.Context, b *manifest.Bundle, steps []plan.Step) []string {
		return volumeops.UndoNotes(ctx, c.Host, b, steps)
	}
	cfg.LookAtDisks = func(ctx context.Context, b *manifest.Bundle, reviews map[string]accept.Review) map[data.MountChange]data.MountFinding {
		return disklook.Ask(ctx, c.Host, b, reviews)
	}
	cfg.LookAtHosts = func(ctx context.Context) func(state.HostLook) state.HostLook { return disklook.AskHosts(ctx, c.Host) }
	cfg.CheckSignature = func(ctx context.Context, rules policy.NodeRules, image taskrun.GatedImage) *taskrun.Refusal {
		return c.Worker.CheckSignature(ctx, rules, image)
	}
}
