package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// forwardTimeout is how long the leader has to respond to a forwarded request.
const forwardTimeout = 4 * time.Second

var errLeaderChanged = errors.New("the leader changed during the request")

// leaderClient returns a client for the leader. Requests from other nodes are not forwarded again.
func (n *Node) leaderClient(ctx context.Context) (*api.Client, error) {
	if !n.peers.CanForward(ctx) {
		return nil, store.ErrNotLeader
	}
	return n.dialLeader()
}

func (n *Node) dialLeader() (*api.Client, error) {
	if n.peers.IsStandalone() {
		return nil, store.ErrNotLeader
	}
	id, _, ok := n.cfg.Store.Leader()
	if !ok || id == n.cfg.ID {
		return nil, store.ErrNoQuorum
	}
	c, err := n.member.Client(id)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrNoQuorum, err)
	}
	return c, nil
}

// forwardOperation sends an operation to the leader. It gives up when the leader changes, because a
// hung leader never responds.
func (n *Node) forwardOperation(ctx context.Context, op api.Operation) (api.Result, error) {
	c, err := n.leaderClient(ctx)
	if err != nil {
		return api.Result{}, n.noQuorumError()
	}
	asked, _, _ := n.cfg.Store.Leader()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		poll := time.NewTicker(leaderCheckInterval)
		defer poll.Stop()
		for silent := time.Duration(0); silent < forwardTimeout; {
			select {
			case <-ctx.Done():
				return
			case <-poll.C:
			}
			switch id, _, known := n.cfg.Store.Leader(); {
			case known && id == asked:
				silent = 0
			case known:
				silent = forwardTimeout
			default:
				silent += leaderCheckInterval
			}
		}
		cancel(errLeaderChanged)
	}()
	res, err := c.Operate(ctx, op)
	switch {
	case err == nil:
	case errors.Is(context.Cause(ctx), errLeaderChanged), errors.Is(err, api.ErrGone):
		err = api.Unknownf("%v; retry with request ID %s", cmp.Or(context.Cause(ctx), err), op.ID)
	case errors.Is(err, api.ErrUnreachable):
		err = api.NoQuorumf("%v; retry with request ID %s", err, op.ID)
	}
	control.Await(ctx, nodeState{n}, res.Index)
	return res, err
}

// forwardCommand has the leader propose a command of this node, which may be serving a request of another.
func (n *Node) forwardCommand(ctx context.Context, cmd state.Command) (state.Result, error) {
	c, err := n.dialLeader()
	if err != nil {
		return state.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	res, err := c.Propose(ctx, cmd)
	control.Await(ctx, nodeState{n}, res.Index)
	return res, err
}

// Propose commits a command on behalf of another node. See [api.Peers].
func (n *Node) Propose(ctx context.Context, from string, cmd state.Command) (state.Result, error) {
	if err := n.member.CheckProposal(ctx, from, &cmd); err != nil {
		return state.Result{}, err
	}
	// A follower knows only the log time of the last entry, so its events would sort too early.
	now, position := n.now(), nodeEventOffset
	for _, item := range cmd.Items {
		for i := range item {
			if item[i].Table == "events" {
				item[i].Key = state.EventKey(now.Log, position)
				position++
			}
		}
	}
	cmd.Format, cmd.Term, cmd.At = 0, 0, time.Time{}
	res, err := n.cfg.Store.Propose(ctx, cmd)
	return res, toAPIError(err)
}

// toAPIError converts a store error to an error whose kind survives the API.
func toAPIError(err error) error {
	switch {
	case errors.Is(err, store.ErrNotLeader):
		return api.NotLeaderf("%v", err)
	case errors.Is(err, store.ErrUnknown):
		return api.Unknownf("%v", err)
	case errors.Is(err, store.ErrNoQuorum):
		return api.NoQuorumf("%v", err)
	}
	return err
}

// NodeID returns the ID of this node.
func (n *Node) NodeID() string { return n.cfg.ID }

// Age returns how stale the view may be. See [api.Fresh].
func (n *Node) Age() time.Duration { return n.cfg.Store.Age() }

// Consistent waits until the view has every entry committed before the call. See [api.Fresh].
func (n *Node) Consistent(ctx context.Context) error {
	if _, isLeader := n.cfg.Store.Leading(); isLeader {
		return toAPIError(n.cfg.Store.Verify(ctx))
	}
	id, _, known := n.cfg.Store.Leader()
	if !known || !n.peers.CanForward(ctx) {
		if why := n.member.Eviction(); why != "" {
			return api.Conflictf("%s", why)
		}
		return n.noQuorumError()
	}
	c, _, err := n.member.NewClient(id)
	if err != nil {
		return toAPIError(err)
	}
	defer c.Close()
	wait, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	c.AskLeader()
	v, err := c.Version(wait)
	switch {
	case err == nil:
	case ctx.Err() == nil && wait.Err() != nil: // the leader just failed, or this node is partitioned
		return api.NoQuorumf("the leader is not responding; if a majority of servers is up, try again in a few seconds")
	default:
		return err
	}
	if control.Await(wait, nodeState{n}, v.Index); ctx.Err() == nil && wait.Err() != nil {
		return api.NoQuorumf("this node has not caught up with the leader; try again or use another node")
	}
	return ctx.Err()
}

// Voters returns the IDs of the leader and the voters. See [api.Fresh].
func (n *Node) Voters() (leader string, voters []string) {
	leader, _, _ = n.cfg.Store.Leader()
	members, err := n.cfg.Store.Servers()
	if err != nil {
		return leader, nil // the store is starting or stopping
	}
	for _, m := range members {
		if m.Voter {
			voters = append(voters, m.ID)
		}
	}
	return leader, voters
}

// Silent returns the nodes that gossip reports as down while there is no leader. See [api.Fresh].
func (n *Node) Silent() []string { return n.member.Silent() }
