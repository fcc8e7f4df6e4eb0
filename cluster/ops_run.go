package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file creates and ends the one-off tasks of `gitopsctl run`. The client begins one, opens an exec session in it,
// and ends it. If the client or an agent goes away, the task exits and the leader deletes it.

const (
	oneOffFormat = 9 // nodes that read it know one-off tasks
	// oneOffInterval is the least time between two searches for one-off tasks that are over.
	oneOffInterval = 200 * time.Millisecond
	// oneOffRemoval is how long the end of a task waits for its removal.
	oneOffRemoval = 5 * time.Second
)

func (l *leader) beginOneOff(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	st, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	key := state.ServiceKey(op.Stack, op.Service)
	if host := converge.FindHost(v, op.Stack, op.Service); host != nil {
		return api.Result{}, api.Conflictf("%s has no network without %s; use `gitopsctl exec %[1]s -- COMMAND`", key, host.Name)
	}
	if known := serviceNames(v, &st.Value); !slices.Contains(known, op.Service) {
		return api.Result{}, api.NotFoundf("service", op.Service, known)
	}
	if v.Readable(l.cfg.ID) < oneOffFormat {
		return api.Result{}, api.Conflictf("an older gitopsd in the cluster does not support run; upgrade all nodes")
	}
	item, err := reconcile.BeginOneOff(v, op.Stack, op.Service, originalID(op), l.Now())
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	op.Task = reconcile.OneOffID(op.Stack, originalID(op))
	return l.commit(ctx, op, "created for a command of "+key, item)
}

// endOneOff stops a one-off task, and waits a moment for its removal, so that the next command finds the data free.
func (n *Node) endOneOff(ctx context.Context, op api.Operation) (api.Result, error) {
	res, err := n.operateInLoop(ctx, op, func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
		v := l.View()
		if t, ok := v.Tasks.Get(op.Task); ok && (t.Value.Stack != op.Stack || !converge.IsOneOff(&t.Value)) {
			return api.Result{}, api.Invalidf("%s is not a one-off task of %s", op.Task, op.Stack)
		}
		items, _ := reconcile.EndOneOffs(v, op.Task, l.Now().Log)
		return l.commit(ctx, op, "the command has ended", items...)
	})
	ctx, cancel := context.WithTimeout(ctx, oneOffRemoval)
	defer cancel()
	for v := n.View(); err == nil && v.Tasks.Has(op.Task); v = n.View() {
		select {
		case <-n.Changed(v.Index):
		case <-ctx.Done():
			return res, nil
		}
	}
	return res, err
}

// runOneOffCleanup stops and deletes the one-off tasks that are over.
func runOneOffCleanup(ctx context.Context, leader control.Leader) error {
	for {
		v := leader.View()
		items, exists := reconcile.EndOneOffs(v, "", leader.Now().Log)
		if err := control.ProposeAll(ctx, leader, "leader", items); err != nil && !errors.Is(err, control.ErrConflict) {
			return err
		}
		if !ctxtime.Sleep(ctx, oneOffInterval) {
			return nil
		}
		if exists { // a deadline may pass
			continue
		}
		select {
		case <-leader.Changed(v.Index):
		case <-ctx.Done():
			return nil
		}
	}
}

// awaitOneOff waits until a one-off task runs. It returns the first failure, because a user is waiting.
func (n *Node) awaitOneOff(ctx context.Context, id string) error {
	for {
		v := n.View()
		t, exists := v.Tasks.Get(id)
		e, _ := v.Reports.Get(id)
		r := &e.Value
		switch {
		case exists && !converge.IsOneOff(&t.Value):
			return api.Invalidf("%s is not a one-off task", id)
		case r.Running():
			return nil
		case !exists || t.Value.Desired == state.DesiredStop || r.HasEnded() || r.Retry || converge.Gated(r.Reason):
			return api.Conflictf("the task did not start: %s", cmp.Or(r.Reason.Message, r.Ended.Message, "it was removed"))
		}
		select {
		case <-n.Changed(v.Index):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
