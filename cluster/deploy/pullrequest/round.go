package pullrequest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the round, in which each pull request of a source is reviewed once.

const (
	// minRoundTime is how long a round runs before a poll may interrupt it. Each of its comments may cause a webhook.
	minRoundTime = time.Second
	// maxRoundAge is how long its results are shared. They may depend on the time, or on a registry.
	maxRoundAge = time.Minute
)

// round is what the plans of one round share.
type round struct {
	inputs   string // the base commit and the live [reviewer.baseKey]
	began    time.Time
	base     *api.Preview
	verdicts admission.Round
}

// reviewAll updates merges and new commits first, then the rest, beginning with those that have waited longest. It
// returns the first error, but stops early only in an outage or for a poll, which may find a new pull request.
func (r *reviewer) reviewAll(ctx context.Context, v *state.View) (first error) {
	var urgent, rest []*pull
	for _, number := range slices.Sorted(maps.Keys(r.pulls)) {
		if p := r.pulls[number]; p.State != forge.Open || p.Head != p.remote.Head {
			urgent = append(urgent, p)
		} else {
			rest = append(rest, p)
		}
	}
	slices.SortStableFunc(rest, func(a, b *pull) int { return a.reviewedAt.Compare(b.reviewedAt) })
	r.isInterrupted = false
	defer func() {
		if !r.isInterrupted {
			r.round = round{}
		}
	}()
	began := time.Now()
	for i, p := range append(urgent, rest...) {
		if r.isInterrupted = i > len(urgent) && r.isPollDue(time.Since(began)); r.isInterrupted {
			break
		}
		p.reviewedAt = time.Now()
		if err := r.review(ctx, v, p); forge.IsOutage(err) || ctx.Err() != nil {
			return err
		} else if err != nil && first == nil {
			first = fmt.Errorf("pull request %d: %w", p.Number, err)
		}
	}
	return first
}

func (r *reviewer) isPollDue(elapsed time.Duration) bool {
	isWoken := len(r.repos.Wakeups(r.source)) > 0
	return elapsed >= r.interval || isWoken && elapsed >= minRoundTime
}

// planMerge returns what merging a head into base adds to the plan of base, and the stacks that this affects.
func (r *reviewer) planMerge(ctx context.Context, v *state.View, base string, p *pull) (api.Preview, []string, error) {
	merged, changed, err := r.merge(ctx, v, base, p.Head)
	if err != nil {
		return api.Preview{}, nil, err
	}
	inputs := base + r.baseKey(r.leader.View())
	if inputs != r.round.inputs || time.Since(r.round.began) > maxRoundAge {
		r.round = round{inputs: inputs, began: time.Now()}
	}
	plan, err := r.host.Planner.PlanBundle(r.round.verdicts.Join(ctx, !p.hasNewHead), merged)
	p.hasNewHead = false
	if err != nil || plan.IsPolicy {
		return plan, nil, err
	}
	// Any other difference may be due to the age of the shared plan, or to the commit that it quotes.
	isShared := r.round.base != nil && slices.Equal(affectedStacks(*r.round.base, plan, changed), changed)
	if !isShared {
		src, _ := v.Sources.Get(r.source) // the plan for a tag includes what was merged since
		basePlan, err := r.planBase(ctx, v, cmp.Or(src.Value.Seen.Commit, base), merged.Revision)
		if err != nil {
			return api.Preview{}, nil, err
		}
		r.round.base = &basePlan
	}
	stacks := affectedStacks(*r.round.base, plan, changed)
	return publicPlan(*r.round.base, plan, stacks), stacks, nil
}

// planBase plans the base as if it had the revision of a merge, which steps quote.
func (r *reviewer) planBase(ctx context.Context, v *state.View, base string, as manifest.Revision) (api.Preview, error) {
	unmerged, _, err := r.merge(ctx, v, base, base)
	if errors.As(err, new(CommitError)) { // the pull request creates the source's directory
		return api.Preview{}, nil
	} else if err != nil {
		return api.Preview{}, err
	}
	unmerged.Revision = as
	return r.host.Planner.PlanBundle(r.round.verdicts.Join(ctx, true), unmerged)
}
