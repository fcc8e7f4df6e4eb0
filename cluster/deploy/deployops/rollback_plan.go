package deployops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
)

// serveRollbackPlan asks the leader, which alone can render an earlier commit.
func (c *Commands) serveRollbackPlan(ctx context.Context, r api.Reader, q api.RollbackQuery) (api.Preview, error) {
	if _, err := r.History(q.Stack); err != nil { // checks that the stack exists and is in scope
		return api.Preview{}, err
	}
	preview, err := peer.Call(ctx, c.Peers.Leader(ctx, c.Fresh).Long(), api.PlanRollback.Call, q, c.planRollback)
	return r.PlanOfStack(preview, q.Stack), err
}

// planRollback selects and renders the target as [Commands.rollBack] does, and stores no release.
func (c *Commands) planRollback(ctx context.Context, q api.RollbackQuery) (api.Preview, error) {
	v := c.View()
	e, ok := v.Stacks.Get(q.Stack)
	if !ok {
		return api.Preview{}, api.NotFoundf("stack", q.Stack, nil)
	}
	s, op := &e.Value, api.Operation{Kind: api.OpRollback, Stack: q.Stack, Revision: q.Revision}
	if isRepeatedRollback(s, op) {
		return api.Preview{}, api.Conflictf("%s", describePin(v, s))
	}
	rendered, err := c.renderRollback(ctx, v, s, op)
	if err != nil {
		return api.Preview{}, err
	}
	to, item, err := findRollbackTarget(v, s, op.Revision, rendered)
	if err != nil {
		return api.Preview{}, err
	}
	if v, err = control.ViewWith(v, item); err != nil {
		return api.Preview{}, err
	}
	preview := api.Preview{Source: s.Source, Revision: to.Revision}
	if api.RunsCompose(v, q.Stack) {
		preview.Compose = []string{q.Stack}
	}
	preview.Steps, err = forecast.Back(v, q.Stack, to, c.Now())
	return preview, err
}
