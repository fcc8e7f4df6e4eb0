package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	leaserules "github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// A node periodically asks the leader which of its exclusive tasks may keep running. The leader
// verifies its leadership and grants those assigned to the node, unless the node is gone. A lease
// counts from the request, so it ends at most [lease.LeaseTime] after the leader's check, and
// the scheduler knows when a lost node's leases have expired.
const (
	leaseRenewInterval = 2 * time.Second
	leaseRetryInterval = 500 * time.Millisecond
	leaseTimeout       = 2 * time.Second
)

// grants withholds leases while a proposal about a node's liveness is in flight.
type grants struct {
	mu sync.Mutex
	// fenced holds the nodes that an in-flight proposal declares gone or stuck.
	fenced map[string]bool
	// pending is set while the result of a liveness proposal is unknown.
	pending bool
	// asked holds the time of each node's last request.
	asked map[string]time.Time
}

// fence computes a liveness plan and atomically stops granting leases to the nodes that it declares
// lost.
func (g *grants) fence(observe func() plan.Plan) plan.Plan {
	g.mu.Lock()
	defer g.mu.Unlock()
	planned := observe()
	g.pending = g.pending || !planned.Empty()
	for _, s := range planned.Steps {
		if s.Action == plan.ActGone || s.Action == plan.ActStuck {
			if g.fenced == nil {
				g.fenced = map[string]bool{}
			}
			g.fenced[s.Node] = true
		}
	}
	return planned
}

// resolve records that no liveness proposal is in flight, so the state alone decides again.
func (g *grants) resolve() {
	g.mu.Lock()
	defer g.mu.Unlock()
	clear(g.fenced)
	g.pending = false
}

func (g *grants) isPending() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.pending
}

// resolvePendingGrants commits a barrier entry, after which an earlier proposal with an unknown
// result is either applied or lost for good.
func (l *leader) resolvePendingGrants(ctx context.Context) error {
	if !l.grants.isPending() {
		return nil
	}
	if _, err := l.propose(ctx, state.Command{Term: l.term, Actor: "leader"}); err != nil {
		return fmt.Errorf("resolve a pending proposal: %w", err)
	}
	l.grants.resolve()
	return nil
}

// Lease returns which of a node's exclusive tasks may keep running. See [api.Peers].
func (n *Node) Lease(ctx context.Context, from string, tasks []string) ([]string, error) {
	if err := n.cfg.Store.Verify(ctx); err != nil {
		return nil, toAPIError(err)
	}
	n.grants.mu.Lock()
	defer n.grants.mu.Unlock()
	if n.grants.asked == nil {
		n.grants.asked = map[string]time.Time{}
	}
	n.grants.asked[from] = time.Now()
	granted := []string{}
	if n.grants.fenced[from] {
		return granted, nil
	}
	v := n.View()
	for _, id := range tasks {
		if leaserules.Leasable(v, from, id) {
			granted = append(granted, id)
		}
	}
	return granted, nil
}

// runLeaseWatch is the controller that records which nodes have stopped renewing their leases.
func (l *leader) runLeaseWatch(ctx context.Context, c control.Leader) error {
	var watch leaserules.Watch
	for seen, isNeeded := uint64(0), false; ; {
		v, now := c.View(), time.Now()
		if seen == 0 || control.TablesChanged(v, seen, "tasks", "specs") {
			isNeeded = watch.Follow(v, now)
		}
		seen = v.Index
		l.grants.mu.Lock()
		item := watch.Lapses(v, l.grants.asked, now)
		l.grants.mu.Unlock()
		if len(item) > 0 {
			_, err := c.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{item}})
			if err != nil && !errors.Is(err, control.ErrConflict) {
				return err
			}
		}
		if !ctxtime.Sleep(ctx, leaseRetryInterval) {
			return nil
		}
		if !isNeeded {
			select {
			case <-ctx.Done():
				return nil
			case <-c.Changed(seen):
			}
		}
	}
}

// runLeaseRenewal is the controller that renews the leases of this node's exclusive tasks.
func (n *Node) runLeaseRenewal(ctx context.Context, _ control.State) error {
	pause := time.NewTimer(0)
	defer pause.Stop()
	var seen uint64
	var tasks []string
	due, failed := false, false
	for {
		view := n.View()
		if control.TablesChanged(view, seen, "tasks", "specs") {
			before := tasks
			tasks = leaserules.Leased(view, n.cfg.ID)
			due = due || slices.ContainsFunc(tasks, func(id string) bool { return !slices.Contains(before, id) })
		}
		seen = view.Index
		if due && len(tasks) > 0 {
			err := n.renewLeases(ctx, tasks)
			if err != nil && !failed && ctx.Err() == nil {
				n.log.Warn("failed to renew leases of exclusive tasks", "err", err)
			}
			failed, due = err != nil, false
			pause.Reset(leaseRenewInterval)
			if failed {
				pause.Reset(leaseRetryInterval)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.Changed(view.Index):
		case <-pause.C:
			due = true
		}
	}
}

func (n *Node) renewLeases(ctx context.Context, tasks []string) error {
	ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	asked := lease.Now()
	granted, err := n.requestLeases(ctx, tasks)
	if err != nil {
		return err
	}
	return n.cfg.Leases.Renew(granted, asked+leaserules.LeaseTime)
}

func (n *Node) requestLeases(ctx context.Context, tasks []string) ([]string, error) {
	if _, isLeader := n.cfg.Store.Leading(); isLeader {
		return n.Lease(ctx, n.cfg.ID, tasks)
	}
	c, err := n.leaderClient(ctx)
	if err != nil {
		return nil, err
	}
	return c.Lease(ctx, tasks)
}
