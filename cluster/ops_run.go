package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/tasks/oneoff"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file creates and ends the one-off tasks of `gitopsctl run`. The client begins one, and its session brings
// the command to the node. The leader deletes the task when that command has exited.

const (
	oneOffFormat = 10 // nodes that read it make the command the task's first process
	// oneOffInterval is the least time between two searches for one-off tasks that are over.
	oneOffInterval = 200 * time.Millisecond
	// oneOffRemoval is how long the end of a task waits for its removal.
	oneOffRemoval = 5 * time.Second
)

// beginOneOff chooses a version and evaluates policy for it outside the decision loop, and then creates the task.
func (n *Node) beginOneOff(ctx context.Context, op api.Operation) (api.Result, error) {
	v := n.View()
	e, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	stack := &e.Value
	key := state.ServiceKey(op.Stack, op.Service)
	switch host := converge.FindHost(v, op.Stack, op.Service); {
	case host != nil:
		return api.Result{}, api.Conflictf("%s has no network without %s; use `gitopsctl exec %[1]s -- COMMAND`", key, host.Name)
	case stack.Applied == nil:
		return api.Result{}, api.Conflictf("%s is not deployed; see `gitopsctl status %s`", key, op.Stack)
	case v.Format < oneOffFormat:
		return api.Result{}, api.Conflictf("an older gitopsd in the cluster does not support run; upgrade all nodes")
	}
	version, err := oneoff.Choose(v, stack, n.reviewer.LatestStack(stack), op)
	if err != nil {
		return api.Result{}, err
	}
	if version.Spec == "" {
		return n.beginDisabledService(ctx, stack, op)
	}
	if err := n.reviewer.CheckOneOff(ctx, stack, &version); err != nil {
		return api.Result{}, err
	}
	return n.operateWithFindings(ctx, op, func(l *leader, ctx context.Context, v *state.View, op api.Operation) (api.Result, error) {
		return l.createOneOff(ctx, v, op, nil, version)
	})
}

// operateWithFindings is operateInLoop for the placement of a one-off task. If that depends on the nodes' disks, it
// asks them outside the loop, and tries again with a view that has their findings.
func (n *Node) operateWithFindings(
	ctx context.Context, op api.Operation, do func(*leader, context.Context, *state.View, api.Operation) (api.Result, error),
) (res api.Result, err error) {
	var findings state.HostLook
	for range control.MaxAttempts {
		res, err = n.operateInLoop(ctx, op, func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
			v := l.View()
			if findings != nil {
				fork := state.Fork(v)
				if _, err := fork.Try(v.At, []state.Item{{state.HostLooks.Set(op.Stack, findings)}}); err != nil {
					return api.Result{}, err
				}
				v = fork.View()
			}
			return do(l, ctx, v, op)
		})
		missing, isMissing := errors.AsType[*reconcile.LookError](err)
		if !isMissing {
			break
		}
		findings = n.lookAtHosts(ctx)(missing.Look)
	}
	return res, err
}

// createOneOff commits a one-off task together with stored, the changes that v has and the log lacks.
func (l *leader) createOneOff(
	ctx context.Context, v *state.View, op api.Operation, stored state.Item, version reconcile.OneOffVersion,
) (api.Result, error) {
	item, err := reconcile.BeginOneOffAt(v, op.Stack, op.Service, originalID(op), version, l.Now())
	if _, needsLook := errors.AsType[*reconcile.LookError](err); needsLook {
		return api.Result{}, err
	} else if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	op.Task = reconcile.OneOffID(op.Stack, originalID(op))
	message := "created for a command of " + state.ServiceKey(op.Stack, op.Service)
	res, err := l.commitRevision(ctx, op, version.Revision, message, slices.Concat(stored, item))
	res.MissingDependencies = strings.Join(oneoff.MissingDependencies(v, op.Stack, v.ServiceSpec(version.Spec)), ", ")
	return res, err
}

// endOneOff stops a one-off task, and waits a moment for its removal, so that the next command finds the data free.
func (n *Node) endOneOff(ctx context.Context, op api.Operation) (api.Result, error) {
	res, err := n.operateInLoop(ctx, op, func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
		v := l.View()
		if t, ok := v.Tasks.Get(op.Task); ok && (t.Value.Stack != op.Stack || !converge.IsOneOff(&t.Value)) {
			return api.Result{}, api.Invalidf("%s is not a one-off task of %s", op.Task, op.Stack)
		}
		items, _ := operate.EndOneOffs(v, op.Task, l.Now().Log)
		return l.commit(ctx, op, "ended "+op.Task, items...)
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
		items, exists := operate.EndOneOffs(v, "", leader.Now().Log)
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
