package cluster

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setTracking changes whether a stack follows Git: it suspends, resumes, rolls back or unpins.
func (l *leader) setTracking(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	e, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	next := e.Value
	reason := op.Reason
	if reason == "" {
		reason = "by " + op.Actor
	}
	var message string
	var item state.Item
	switch op.Kind {
	case api.OpSuspend:
		next.Suspended = new(state.Reason{ID: reconcile.ReasonSuspended, Message: "suspended: " + reason}.
			Advise("run `gitopsctl resume %s` to sync from Git again", op.Stack))
		message = op.Stack + " suspended: new commits are not applied, but failed tasks are still replaced"
	case api.OpResume:
		if next.Suspended == nil {
			return api.Result{}, api.Conflictf(
				"%s was not suspended with gitopsctl; if Git sets suspend, change it there", op.Stack)
		}
		next.Suspended = nil
	case api.OpUnpin, api.OpRetry:
		if next.Pinned == nil {
			return api.Result{}, api.Conflictf("%s is not pinned", op.Stack)
		}
		next.Pinned = nil
	case api.OpRollback:
		isRolledBack := next.Pinned != nil && next.Pinned.ID == reconcile.ReasonPinned && next.Applied != nil
		if isRolledBack && op.Revision == "" {
			// The default target would be the revision that was just rolled back.
			if res, done := l.previousResult(op); done { // a concurrent duplicate of this request
				return res, nil
			}
			return api.Result{}, api.Conflictf("%s is already rolled back and pinned to %s; "+
				"choose a revision with `gitopsctl rollback %s REVISION` (see `gitopsctl history %s`)",
				op.Stack, next.Applied.Revision, op.Stack, op.Stack)
		}
		to, err := l.rollbackTarget(ctx, e.Value, op.Revision)
		if err != nil {
			return api.Result{}, err
		}
		undone := ""
		if next.Applied != nil {
			undone = reconcile.NotUndone(v, op.Stack, next.Applied.Release, to.Release)
		}
		pin := fmt.Sprintf("rolled back to %s: %s", to.Revision, reason)
		item = reconcile.RollBackStack(v, &next, to, pin, l.Now().Log)
		next.Pinned = new(next.Pinned.Advise("run `gitopsctl unpin %s` to sync from Git again", op.Stack))
		message = fmt.Sprintf("rolling back %s to %s; it stays pinned until you unpin it%s", op.Stack, to.Revision,
			undone)
	}
	if message == "" { // resume or unpin
		message = op.Stack + " syncs from Git again"
		for _, still := range []*state.Reason{next.Suspended, next.Pinned} {
			if still != nil {
				message = op.Stack + " is still not syncing from Git: " + still.Message
			}
		}
	}
	var rev manifest.Revision
	if next.Applied != nil {
		rev = next.Applied.Revision
	}
	res, err := l.commitRevision(ctx, op, rev, message, append(item, state.Put(op.Stack, e.Version, next)))
	if err != nil {
		return res, err
	}
	res.Revision = rev
	res.Source = next.Source
	if op.Kind != api.OpSuspend && op.Kind != api.OpRollback {
		return res, l.admission.Reaccept(ctx, next.Source)
	}
	return res, nil
}

// rollbackTarget finds the release to roll back to and checks it against the current policy.
func (n *Node) rollbackTarget(ctx context.Context, s state.Stack, revision string) (state.Applied, error) {
	v := n.View()
	o, found := reconcile.RollbackTarget(v, s, revision)
	if !found {
		if revision == "" {
			return state.Applied{}, api.Conflictf("%s has no earlier deployed revision to roll back to", s.Name)
		}
		return state.Applied{}, api.Conflictf(
			"revision %s is not in the recent history of %s; see `gitopsctl history %s`", revision, s.Name, s.Name)
	}
	to := state.Applied{Revision: o.Revision, Release: o.Release}
	spec, ok := reconcile.Rendered(v, to.Release)
	if !ok {
		return to, api.Conflictf("the release of %s is no longer stored; revert to it in Git instead", to.Revision)
	}
	why, err := n.reviewer.DenialOf(ctx, spec, to.Revision.String())
	if err != nil {
		return to, err
	}
	if why != nil {
		return to, api.Deniedf(why.ID, "%s", why.Message)
	}
	if err := n.reviewer.CheckRollback(s.Source, &spec); err != nil {
		return to, err
	}
	steps, err := reconcile.Back(v, s.Name, to, n.now())
	if err != nil {
		return to, err
	}
	return to, n.reviewer.CheckOperation(ctx, spec, admission.PolicyItems(steps, s.Name))
}

// restartServices replaces the tasks of a service or stack according to the update policy. Jobs are
// skipped, because they must not run twice.
func (l *leader) restartServices(
	ctx context.Context, op api.Operation, images []reconcile.ImageRef,
) (api.Result, error) {
	v := l.View()
	st, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	var items []state.Item
	var asked []policy.Item
	var known []string
	jobs, delays := 0, ""
	for key, e := range v.Services.Below(op.Stack + "/") {
		name := key[len(op.Stack)+1:]
		known = append(known, name)
		if op.Service != "" && name != op.Service {
			continue
		}
		next := e.Value
		target, _ := v.Specs.Get(next.Target)
		if target.Value.Service.Job() {
			jobs++
			continue
		}
		next.Restart++
		if spec := &target.Value.Service; op.Fresh {
			next.Fresh = next.Restart
		} else if spec.ContainerFiles == manifest.KeepFiles && (spec.Update.StartFirst || spec.BlueGreen != nil) {
			delays += "; a task of " + name + " that starts beside the old one does not get its container's files"
		}
		next.Step, next.Started, next.Failed = state.StepUpdating, l.Now().Log, nil
		items = append(items, state.Item{state.Put(key, e.Version, next)})
		if why := reconcile.RestartDelay(v, st.Value, next); why.ID != "" {
			delays += "; " + name + " does not restart yet: " + why.Message
		}
		asked = append(asked, policy.Item{
			Action:  policy.ActionReplace,
			Stack:   op.Stack,
			Service: name,
			Cause:   policy.CausePerson,
		})
	}
	switch {
	case len(items) == 0 && jobs > 0:
		return api.Result{}, api.Conflictf("jobs cannot be restarted; start a run with `gitopsctl job run %s/%s`",
			op.Stack, cmp.Or(op.Service, "SERVICE"))
	case len(items) == 0:
		return api.Result{}, api.NotFoundf("service", op.Service, known)
	}
	if err := l.reviewer.CheckOperation(ctx, admission.AppliedSpec(v, st.Value), asked); err != nil {
		return api.Result{}, err
	}
	items[0] = append(reconcile.PinImages(v, op.Stack, images), items[0]...)
	what := op.Stack
	if op.Service != "" {
		what += "/" + op.Service
	}
	var rev manifest.Revision
	if st.Value.Applied != nil {
		rev = st.Value.Applied.Revision
	}
	return l.commitRevision(ctx, op, rev, "restarting "+what+" according to its update policy"+delays, items...)
}

// runJob starts a run of a job.
func (l *leader) runJob(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	why := state.Reason{ID: ReasonByPerson, Message: "requested by " + op.Actor}
	if op.Reason != "" {
		why.Message += ": " + op.Reason
	}
	request := strings.TrimRight(op.ID, "+") // the client looks for its original ID
	item, message, err := reconcile.RunJob(v, op.Stack, op.Service, request, why, l.Now().Log)
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	start := policy.Item{Action: policy.ActionStart, Stack: op.Stack, Service: op.Service, Cause: policy.CausePerson}
	st, _ := v.Stacks.Get(op.Stack)
	if err := l.reviewer.CheckOperation(ctx, admission.AppliedSpec(v, st.Value), []policy.Item{start}); err != nil {
		return api.Result{}, err
	}
	svc, _ := v.Services.Get(state.ServiceKey(op.Stack, op.Service))
	return l.commitRevision(ctx, op, svc.Value.Revision, message, item)
}

// auditExec records an exec session before it starts.
func (l *leader) auditExec(ctx context.Context, op api.Operation) (api.Result, error) {
	return l.commit(ctx, op, "exec session started")
}
