package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

// replicationCheckInterval is how often the leader polls for nodes that stopped replicating.
const replicationCheckInterval = 5 * time.Second

// runDecisionLoop is the only place where scheduling decisions are made and proposed.
func (l *leader) runDecisionLoop(ctx context.Context, _ control.Leader) error {
	if err := l.resolvePendingGrants(ctx); err != nil {
		return err
	}
	// A previous run may have failed before committing its plan, so decide everything again.
	l.decided, l.index = 0, decide.Index{}
	wake := time.NewTimer(0)
	defer wake.Stop()
	for {
		if l.endUpgradeWait(l.View()) {
			if err := l.admission.Tick(ctx); err != nil {
				return err
			}
		}
		view := l.View()
		moved, err := l.decide(ctx, view)
		if err != nil {
			return err
		}
		if moved {
			select {
			case f := <-l.requests: // serve requests between plans
				f(l)
			default:
			}
			continue
		}
		if next := l.nextWake(); next > 0 {
			wake.Reset(next)
		} else {
			wake.Stop()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-l.Changed(view.Index):
		case <-wake.C:
		case <-l.gossipChanged:
		case f := <-l.requests:
			f(l)
		}
	}
}

// runLivenessChecks wakes the decision loop for what no event announces: a node that has stopped replicating, or a step
// of the wall clock.
func runLivenessChecks(ctx context.Context, l control.Leader) error {
	work := periodic.Work{Name: "liveness", Interval: periodic.Sweep, Log: l, WakesOn: periodic.Tables("nodes")}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
		if v.Nodes.Len() > 1 {
			interval = replicationCheckInterval
		}
		_ = l.Do(ctx, func() error { return nil }) // it fails only when the term ends
		return interval, nil
	})
}

func (l *leader) runGarbageCollection(ctx context.Context, _ control.Leader) error {
	work := periodic.Work{Name: "state-collection", Interval: control.GCInterval, Delay: control.GCInterval}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		return 0, l.Do(ctx, func() error { return l.collectGarbage(ctx) })
	})
}

// decide makes one round of decisions and reports whether it proposed anything.
func (l *leader) decide(ctx context.Context, view *state.View) (bool, error) {
	if l.restore.IsPaused() {
		return false, nil
	}
	if moved, err := l.recordLiveness(ctx, view); moved || err != nil {
		return moved, err
	}
	if moved, err := l.raiseFormat(ctx, view); moved || err != nil {
		return moved, err
	}
	if !l.endUpgradeWait(view) {
		return false, nil
	}
	return l.decideStacks(ctx, view)
}

// recordLiveness commits the node failures and returns that gossip detected. It reports whether it
// proposed anything.
func (l *leader) recordLiveness(ctx context.Context, v *state.View) (bool, error) {
	l.gossipChanged, l.nodesWake = nil, time.Time{}
	if l.cfg.Member == nil {
		return false, nil
	}
	pool := l.member.Gossip()
	if pool == nil {
		l.gossipChanged = l.member.GossipStarted()
		return false, nil
	}
	l.gossipChanged = pool.Changed() // subscribe before reading Members
	plan := l.grants.fence(func() (plan plan.Plan) {
		plan, l.nodesWake = nodes.Observe(v, membership.Liveness(pool.Members(), l.cfg.Store.Unreached(),
			l.cfg.Now()), l.Now())
		return plan
	})
	if plan.Empty() {
		return false, nil
	}
	if err := l.ProposePlan(ctx, &plan, v); err != nil {
		return true, err
	}
	l.grants.resolve()
	return true, nil
}

// decideStacks plans the stacks that changed or are due. It reports whether it proposed anything.
func (l *leader) decideStacks(ctx context.Context, view *state.View) (bool, error) {
	now := l.Now()
	l.index.Advance(view)
	names := l.index.Due(l.decided, l.wakes, now.Log)
	l.decided = view.Index
	if len(names) == 0 {
		return false, nil
	}
	plan := l.index.DecideStacks(names, now)
	for _, name := range names {
		delete(l.wakes, name)
	}
	maps.Copy(l.wakes, plan.Wakes)
	if plan.Empty() {
		return false, nil
	}
	return true, l.ProposePlan(ctx, &plan, view)
}

// ProposePlan commits a plan. Conflicting items are skipped and decided again from the newer view.
func (l *leader) ProposePlan(ctx context.Context, plan *plan.Plan, view *state.View) error {
	decide.WordEvents(view, plan)
	for _, s := range plan.Steps {
		l.log.Info("plan", "action", string(s.Action), "source", s.Source, "stack", s.Stack, "service", s.Service,
			"task", s.Task, "revision", s.Revision.String(), "reason", s.Reason.ID, "message", s.Reason.Message)
	}
	l.secrets.GrantForPlan(plan, view)
	for _, cmd := range plan.Commands(l.term, view.Index, l.Now()) {
		if _, err := l.propose(ctx, cmd); err != nil && !errors.Is(err, control.ErrConflict) {
			return fmt.Errorf("propose a plan: %w", err)
		}
	}
	return nil
}

// nextWake returns the delay until the next timed decision, or 0 if there is none.
func (l *leader) nextWake() time.Duration {
	var waits []time.Duration
	if at := l.admission.NextRenewal(); !at.IsZero() {
		waits = append(waits, at.Sub(l.cfg.Now()))
	}
	if at := plan.Earlier(l.nodesWake, l.raiseAt); !at.IsZero() {
		waits = append(waits, at.Sub(l.cfg.Store.Now()))
	}
	if len(l.wakes) > 0 {
		waits = append(waits, slices.MinFunc(slices.Collect(maps.Values(l.wakes)),
			time.Time.Compare).Sub(l.cfg.Store.Now()))
	}
	if len(waits) == 0 {
		return 0
	}
	return max(slices.Min(waits), time.Millisecond)
}

// collectGarbage deletes unreferenced objects and old checkouts.
func (l *leader) collectGarbage(ctx context.Context) error {
	if l.restore.IsPaused() {
		return nil
	}
	view := l.View()
	plan := gc.Collect(view)
	plan.Items = append(plan.Items, l.members.CollectExpired(view)...)
	if err := l.ProposePlan(ctx, &plan, view); err != nil {
		return err
	}
	if err := l.cfg.Sources.Tidy(); err != nil {
		l.log.Warn("failed to remove old checkouts", "err", err)
	}
	return nil
}
