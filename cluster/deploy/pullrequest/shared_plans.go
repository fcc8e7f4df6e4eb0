package pullrequest

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
)

// sharedPlans serves the plans of open pull requests. Only the leader has them, and a new one plans them again.
type sharedPlans struct {
	host   feature.Host
	byName sync.Map // of api.Preview
}

func (s *sharedPlans) update(p *pull) {
	if isPlanned := p.planned != "" && p.planned == p.Head; isPlanned && p.State == forge.Open {
		s.byName.Store(p.name(), p.dryRun)
	} else {
		s.byName.Delete(p.name())
	}
}

func (s *sharedPlans) serve(ctx context.Context, r api.Reader, q api.PullRequestQuery) (api.PullRequestPlan, error) {
	if _, err := r.History(q.Stack); err != nil { // checks that the stack exists and is in scope
		return api.PullRequestPlan{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StallTimeout)
	defer cancel()
	found, err := peer.Call(ctx, s.host.Peers.Leader(ctx, s.host.Fresh), api.GetPullRequestPlan.Call, q, s.find)
	if err != nil {
		return api.PullRequestPlan{}, err
	}
	plan := r.PlanOfStack(found.Plan, q.Stack)
	var text strings.Builder
	report.Text{Out: &text, Color: true, Width: math.MaxInt32}.Plan(plan)
	return api.PullRequestPlan{Plan: plan, Text: text.String()}, nil
}

func (s *sharedPlans) find(_ context.Context, q api.PullRequestQuery) (api.PullRequestPlan, error) {
	stack, _ := s.host.View().Stacks.Get(q.Stack)
	name := stack.Value.Source + "#" + q.Number
	e, _ := records.Get(s.host.View(), name)
	stored, _ := s.byName.Load(name)
	if plan, ok := stored.(api.Preview); ok && slices.Contains(e.Value.Stacks, q.Stack) {
		return api.PullRequestPlan{Plan: plan}, nil
	}
	return api.PullRequestPlan{}, api.Conflictf("this pull request has no plan for %s at present", q.Stack)
}
