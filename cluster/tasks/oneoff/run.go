package oneoff

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file creates and ends the one-off tasks of `gitopsctl run`. The client begins one, and its session brings
// the command to the node. The leader deletes the task when that command has exited.

const (
	// oneOffInterval is the least time between two searches for one-off tasks that are over.
	oneOffInterval = 200 * time.Millisecond
	// oneOffRemoval is how long the end of a task waits for its removal.
	oneOffRemoval = 5 * time.Second
)

// beginOneOff chooses a version and evaluates policy for it outside the decision loop, and then creates the task.
func (c commands) beginOneOff(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	e, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	stack := &e.Value
	key := state.ServiceKey(r.Stack, r.Service)
	switch host := converge.FindHost(v, r.Stack, r.Service); {
	case host != nil:
		return api.Result{}, api.Conflictf("%s has no network without %s; use `gitopsctl exec %[1]s -- COMMAND`", key, host.Name)
	case stack.Applied == nil:
		return api.Result{}, api.Conflictf("%s is not deployed; see `gitopsctl status %s`", key, r.Stack)
	}
	version, err := Choose(v, stack, c.reviewer.LatestStack(stack), r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	if version.Spec == "" {
		return c.beginDisabledService(ctx, stack, r)
	}
	if err := c.reviewer.CheckOneOff(ctx, stack, &version); err != nil {
		return api.Result{}, err
	}
	return c.operateWithFindings(ctx, r, func(ctx context.Context, v *state.View, r feature.Request) (api.Result, error) {
		return c.createOneOff(ctx, v, r, nil, version)
	})
}

// operateWithFindings is [feature.Request.InLoop] for the placement of a one-off task. If that depends on the nodes' disks, it
// asks them outside the loop, and tries again with a view that has their findings.
func (c commands) operateWithFindings(
	ctx context.Context, r feature.Request, do func(context.Context, *state.View, feature.Request) (api.Result, error),
) (res api.Result, err error) {
	var findings state.HostLook
	for range control.MaxAttempts {
		res, err = r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
			v := c.View()
			if findings != nil {
				var err error
				if v, err = control.ViewWith(v, state.Item{state.HostLooks.Set(r.Stack, findings)}); err != nil {
					return api.Result{}, err
				}
			}
			return do(ctx, v, r)
		})
		missing, isMissing := errors.AsType[*decide.LookError](err)
		if !isMissing {
			break
		}
		findings = disklook.AskHosts(ctx, c.Host)(missing.Look)
	}
	return res, err
}

// createOneOff commits a one-off task together with stored, the changes that v has and the log lacks.
func (c commands) createOneOff(
	ctx context.Context, v *state.View, r feature.Request, stored state.Item, version decide.OneOffVersion,
) (api.Result, error) {
	item, err := decide.BeginOneOffAt(v, r.Stack, r.Service, r.OriginalID(), version, r.Leader.Now())
	if _, needsLook := errors.AsType[*decide.LookError](err); needsLook {
		return api.Result{}, err
	} else if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	r.Task = state.OneOffID(r.Stack, r.OriginalID())
	message := "created for a command of " + state.ServiceKey(r.Stack, r.Service)
	res, err := r.CommitItems(ctx, version.Revision, message, slices.Concat(stored, item))
	res.MissingDependencies = strings.Join(MissingDependencies(v, r.Stack, v.ServiceSpec(version.Spec)), ", ")
	return res, err
}

// endOneOff stops a one-off task, and waits a moment for its removal, so that the next command finds the data free.
func (c commands) endOneOff(ctx context.Context, r feature.Request) (api.Result, error) {
	res, err := r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		v := c.View()
		if t, ok := v.Tasks.Get(r.Task); ok && (t.Value.Stack != r.Stack || !converge.IsOneOff(&t.Value)) {
			return api.Result{}, api.Invalidf("%s is not a one-off task of %s", r.Task, r.Stack)
		}
		items, _ := operate.EndOneOffs(v, r.Task, r.Leader.Now().Log)
		return r.CommitItems(ctx, manifest.Revision{}, "ended "+r.Task, items...)
	})
	ctx, cancel := context.WithTimeout(ctx, oneOffRemoval)
	defer cancel()
	for v := c.View(); err == nil && v.Tasks.Has(r.Task); v = c.View() {
		select {
		case <-c.Changed(v.Index):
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
