package membership

import (
	"context"
	"errors"
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

var errOnlyVoter = errors.New("the server is the only voter")

// handOverVote makes another server the only voter, so that this one can be removed. On success it returns
// [store.ErrNotLeader], which has the request repeated on the new leader.
func (l *Leader) handOverVote(ctx context.Context, v *state.View) error {
	l.isHandingOver.Store(true) // or RunRaftConfig would demote the second of two voters
	defer l.isHandingOver.Store(false)
	ctx = context.WithoutCancel(ctx) // a client that leaves must not leave two voters; the store limits each call
	why := "join another server first, with a token from `gitopsctl token create --role server`"
	for id, e := range v.Nodes.All() {
		if id == l.cfg.ID || e.Value.Role == state.RoleWorker {
			continue
		}
		why = fmt.Sprintf("server %s must be up and replicating to take over; see `gitopsctl node ls`", e.Value.Name)
		if e.Value.Gone != nil || e.Value.Joining() {
			continue
		}
		successor := store.Server{ID: id, Address: e.Value.Port, Voter: true}
		if err := l.applyConfigChange(ctx, configChange{put: successor}); err != nil {
			why += fmt.Sprintf(" (%v)", err)
			break
		}
		self := store.Server{ID: l.cfg.ID, Address: l.cfg.Record.Port}
		if err := l.applyConfigChange(ctx, configChange{put: self}); err != nil {
			return err
		}
		return fmt.Errorf("%s is taking over: %w", e.Value.Name, store.ErrNotLeader)
	}
	return api.Conflictf("cannot remove %s: it is the only voter; %s", v.NodeName(l.cfg.ID), why)
}

// ConfirmSelfRemoval returns a message if an operation asks to remove this node, and the cluster has done so. The leader
// disconnects a removed node before it can respond, and often before it has replicated the removal. Only a new
// handshake then shows the result.
func (m *Manager) ConfirmSelfRemoval(ctx context.Context, op api.Operation) string {
	isSelf := op.Node == m.cfg.ID || op.Node == m.cfg.Record.Name
	if op.Kind == api.OpNodeRemove && isSelf && (m.Eviction() == removedMessage || m.checkEviction(ctx) == removedMessage) {
		return removedMessage
	}
	return ""
}
