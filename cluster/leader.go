package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// leader is the state of one term. It implements [control.Leader]. The decision loop owns the
// mutable fields.
type leader struct {
	*Node
	term      uint64
	electedAt time.Time // log time
	admission *admission.Pipeline
	members   *membership.Leader
	restore   *recovery.Resumer

	decided uint64               // index up to which all stacks were decided
	wakes   map[string]time.Time // log time at which each stack is due again
	index   decide.Index

	gossipChanged <-chan struct{} // nil on a standalone node
	nodesWake     time.Time       // log time at which liveness is due again, or zero

	// See upgrade.go. The times are log times, or zero.
	waitingSince time.Time
	raiseAt      time.Time
	upgraded     chan struct{} // closed once the log has [state.OldestPeerFormat]
	resumedAt    atomic.Pointer[time.Time]
}

func newLeader(n *Node, term uint64) *leader {
	l := &leader{Node: n, term: term, electedAt: n.cfg.Store.Now(), wakes: map[string]time.Time{}}
	l.upgraded = make(chan struct{})
	if hasPeerFormat(n.View()) {
		close(l.upgraded)
	}
	l.admission = n.reviewer.NewPipeline(l)
	l.members = &membership.Leader{Manager: n.member, Leader: l}
	l.restore = n.recovery.NewResumer(l, l.admission.ReloadAll)
	return l
}

// pipelineOf and resumerOf give the commands the parts of the term that their request belongs to.
func pipelineOf(l control.Leader) *admission.Pipeline { return l.(*leader).admission }
func resumerOf(l control.Leader) *recovery.Resumer    { return l.(*leader).restore }

// leadTerm runs the leader's controllers until the term ends.
func (n *Node) leadTerm(ctx context.Context, term uint64) error {
	l, supervisor := newLeader(n, term), n.supervisor()
	if err := supervisor.Retry(ctx, "bootstrap", func() error { return l.beginTerm(ctx) }); err != nil {
		return err
	}
	return supervisor.RunLeader(ctx, l, l.leaderControllers())
}

// beginTerm writes the state that the controllers depend on.
func (l *leader) beginTerm(ctx context.Context) error {
	// The gap comes first, or the time of this boot would be converted as one from before it.
	if err := l.recordLeaderlessPeriod(ctx); err != nil {
		return fmt.Errorf("record the period without a leader: %w", err)
	}
	if err := l.bootstrap(ctx); err != nil {
		return fmt.Errorf("register the node: %w", err)
	}
	return nil
}

// Now returns the time used for decisions.
func (l *leader) Now() plan.Now {
	now := l.now()
	now.Led = l.electedAt
	if at := l.resumedAt.Load(); at != nil {
		now.Resumed = *at
	}
	return now
}

// Propose commits a command that is valid only in this term.
func (l *leader) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	cmd.Term = l.term
	return l.propose(ctx, cmd)
}

// Do runs f in this term's decision loop.
func (l *leader) Do(ctx context.Context, f func() error) error {
	return l.runInLeaderLoop(ctx, func(current *leader) error {
		if current != l {
			return store.ErrNotLeader
		}
		return f()
	})
}

// leaderCheckInterval is how often a waiting request checks who the leader is.
const leaderCheckInterval = 500 * time.Millisecond

// runInLeaderLoop runs f in the current decision loop and waits for it.
func (n *Node) runInLeaderLoop(ctx context.Context, f func(*leader) error) error {
	done := make(chan error, 1)
	poll := time.NewTicker(leaderCheckInterval)
	defer poll.Stop()
	for taken := false; !taken; {
		select {
		case n.requests <- func(l *leader) { done <- f(l) }:
			taken = true
		case <-poll.C:
			if _, isLeader := n.cfg.Store.Leading(); !isLeader { // no loop will receive the request
				return cmp.Or(n.cfg.Store.Fault(), error(api.NoQuorumf("this node is no longer the leader")))
			}
		case <-ctx.Done():
			return api.NoQuorumf("the cluster has no leader: %v", context.Cause(ctx))
		}
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// bootstrap writes the cluster object, this node's record, the cluster keys and the initial sources
// where they are missing.
func (l *leader) bootstrap(ctx context.Context) error {
	v := l.View()
	var items []state.Item
	if e, ok := v.Clusters.Get("cluster"); !ok || e.Value.Overlay == "" { // older logs lack the overlay
		c := l.cfg.Cluster
		c.Roots = e.Value.Roots
		items = append(items, state.Item{state.Put("cluster", e.Version, c)})
	}
	if item := l.member.RecordUpdate(v); len(item) > 0 {
		items = append(items, append(item, recovery.RenamePredecessor(v, l.cfg.ID, l.cfg.Record.Name)...))
	}
	if len(items) > 0 {
		if _, err := l.propose(ctx, state.Command{Term: l.term, Actor: "node/" + l.cfg.ID, Items: items}); err != nil {
			return err
		}
	}
	if err := l.secrets.EnsureHashKey(ctx, l); err != nil {
		return err
	}
	if l.cfg.Member != nil {
		if err := l.members.Bootstrap(ctx); err != nil {
			return fmt.Errorf("create cluster keys: %w", err)
		}
	}
	for _, src := range l.cfg.Initial {
		if err := l.deploy.AddInitialSource(ctx, l.newRequest(api.Operation{Actor: "first start"}), src); err != nil {
			return err
		}
	}
	return nil
}

// minLeaderlessPeriod is the shortest recorded period without a leader. Elections and restarts take
// less.
const minLeaderlessPeriod = 15 * time.Second

// recordLeaderlessPeriod records an outage or a forward clock jump. Log time stands still without a
// leader, and [api.WallTime] needs the event to map it to wall time again.
func (l *leader) recordLeaderlessPeriod(ctx context.Context) error {
	v, now := l.View(), l.Now()
	if v.Events.Len() == 0 {
		return nil // a new cluster
	}
	gap := now.Wall.Sub(api.WallTime(v, now.Log))
	if gap < minLeaderlessPeriod {
		return nil
	}
	event := state.Set(state.EventKey(now.Log, 0), state.Event{
		Time: now.Wall.UTC(), Kind: "standstill", Actor: "leader",
		Reason: state.Reason{
			ID: catalog.ClusterStandstill,
			Message: fmt.Sprintf("no leader for %s (or less, after a power cut or a jump of the clock); deployments were paused, "+
				"and tasks on running nodes continued", gap.Round(time.Second)),
		},
	})
	_, err := l.propose(ctx, state.Command{Term: l.term, Actor: "leader", Items: []state.Item{{event}}})
	return err
}

// SetOwnPolicy replaces [Config.Policy] and reviews all stacks with it. After an error, the last policy stays in force.
func (n *Node) SetOwnPolicy(ctx context.Context, src policy.Source) error {
	if err := n.reviewer.SetLocalPolicy(ctx, src); err != nil {
		return err
	}
	if _, isReplaced := admission.PolicySource(n.View()); isReplaced || n.reviewer.PolicyHash() == "" {
		return nil
	}
	if _, isLeader := n.cfg.Store.Leading(); !isLeader {
		n.reviewer.UseLocalPolicy()
		return nil
	}
	return n.runInLeaderLoop(ctx, func(l *leader) error { return l.admission.SetPolicy(ctx, n.reviewer.LocalPolicy()) })
}
