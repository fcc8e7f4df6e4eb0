package deployops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Planner implements [api.Planner]. It asks the leader, which alone has the sources and the policy in force.
type Planner struct {
	*admission.Reviewer
	Peers peer.Set
	Fresh api.Fresh
}

// PlanBundle previews a bundle that the caller rendered.
func (p Planner) PlanBundle(ctx context.Context, b *manifest.Bundle) (api.Preview, error) {
	return peer.Call(ctx, p.leader(ctx), peer.Method((*api.Client).PlanBundle), b, p.Reviewer.PlanBundle)
}

// PlanRevision previews a ref of a source.
func (p Planner) PlanRevision(ctx context.Context, source, ref string) (api.Preview, error) {
	remote := func(ctx context.Context, c *api.Client, ref string) (api.Preview, error) {
		return c.PlanRevision(ctx, source, ref)
	}
	local := func(ctx context.Context, ref string) (api.Preview, error) {
		return p.Reviewer.PlanRevision(ctx, source, ref)
	}
	return peer.Call(ctx, p.leader(ctx), remote, ref, local)
}

// TestSource checks access to a source step by step.
func (p Planner) TestSource(ctx context.Context, s api.SourceSpec) (api.SourceReport, error) {
	return peer.Call(ctx, p.leader(ctx), peer.Method((*api.Client).TestSource), s, p.Reviewer.TestSource)
}

func (p Planner) leader(ctx context.Context) peer.Target { return p.Peers.Leader(ctx, p.Fresh).Long() }
