package deployops

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setTracking changes whether a stack follows Git: it suspends, resumes or unpins.
func (c *Commands) setTracking(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	e, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	next := e.Value
	reason := r.Reason
	if reason == "" {
		reason = "by " + r.Actor
	}
	var message string
	var item state.Item
	switch r.Kind {
	case api.OpSuspend:
		next.Suspended = new(state.Reason{ID: catalog.StackSuspended, Message: "suspended: " + reason}.
			Advise("run `gitopsctl resume %s` to sync from Git again", r.Stack))
		message = r.Stack + " suspended: new commits are not applied, but failed tasks are still replaced"
	case api.OpResume:
		if next.Suspended == nil {
			return api.Result{}, api.Conflictf(
				"%s was not suspended with gitopsctl; if Git sets suspend, change it there", r.Stack)
		}
		next.Suspended = nil
	case api.OpUnpin:
		if next.Pinned == nil {
			return api.Result{}, api.Conflictf("%s is not pinned", r.Stack)
		}
		item = operate.Unpin(v, &next)
	}
	if message == "" { // resume or unpin
		message = r.Stack + " syncs from Git again"
		for _, still := range []*state.Reason{next.Suspended, next.Pinned} {
			if still != nil {
				message = r.Stack + " is still not syncing from Git: " + still.Message
			}
		}
	}
	var rev manifest.Revision
	if next.Applied != nil {
		rev = next.Applied.Revision
	}
	res, err := r.CommitItems(ctx, rev, message+describeReason(r.Operation), append(item, state.Put(r.Stack, e.Version, next)))
	if err != nil {
		return res, err
	}
	res.Revision = rev
	res.Source = next.Source
	if r.Kind != api.OpSuspend {
		return res, c.Pipeline(r.Leader).Reaccept(ctx, next.Source)
	}
	return res, nil
}

// restartServices replaces the tasks of a service or stack according to the update policy. Jobs are
// skipped, because they must not run twice. A service that has a new digest is refreshed instead.
func (c *Commands) restartServices(
	ctx context.Context, r feature.Request, refs []images.Ref,
) (api.Result, error) {
	v := c.View()
	st, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	var known []string
	var jobs, startsFresh []string
	var delay, leaving string
	request := images.Request{Stack: r.Stack, Images: refs, IsRestart: true}
	refresh, err := operate.Refresh(v, request, r.Leader.Now().Log)
	if err != nil {
		refresh.Message = err.Error()
	}
	isRefreshed := func(service string) bool { return slices.Contains(refresh.Covered, service) && !r.Fresh }
	var items []state.Item
	if slices.ContainsFunc(refresh.Covered, isRefreshed) && len(refresh.Changes) > 0 {
		items = []state.Item{nil} // the refresh is added below
	}
	for key, e := range v.Services.Below(r.Stack + "/") {
		name := key[len(r.Stack)+1:]
		known = append(known, name)
		if r.Service != "" && name != r.Service {
			continue
		}
		next := e.Value
		target, _ := v.Specs.Get(next.Target)
		if target.Value.Service.Job() {
			jobs = append(jobs, key)
			continue
		}
		if !operate.CanRestart(v, &st.Value, name, &next) {
			leaving = key
			continue
		}
		if isRefreshed(name) {
			continue
		}
		rollout.Restart(&next, r.Leader.Now().Log)
		if spec := &target.Value.Service; r.Fresh {
			next.Fresh, next.PreStarted = next.Restart, ""
		} else if spec.ContainerFiles == manifest.KeepFiles && (spec.Update.StartFirst || spec.BlueGreen != nil) {
			startsFresh = append(startsFresh, name)
		}
		items = append(items, state.Item{state.Put(key, e.Version, next)})
		if why := operate.RestartDelay(v, st.Value, next); why.ID != "" && delay == "" {
			delay = describeDelay(r.Stack, name, why)
		}
	}
	switch {
	case len(items) == 0 && len(refresh.Covered) > 0:
		return api.Result{}, api.Conflictf("%s", refresh.Message)
	case len(items) == 0 && leaving != "":
		return api.Result{}, api.Conflictf("%s has left Git and does not serve; revert its removal to run it again", leaving)
	case len(items) == 0 && len(jobs) > 0:
		return api.Result{}, api.Conflictf("jobs cannot be restarted; start a run with `gitopsctl job run %s`", jobs[0])
	case len(items) == 0:
		return api.Result{}, api.NotFoundf("service", r.Service, known)
	}
	items[0] = append(refresh.Changes, items[0]...)
	what := r.Stack
	if r.Service != "" {
		what += "/" + r.Service
	}
	var rev manifest.Revision
	if st.Value.Applied != nil {
		rev = st.Value.Applied.Revision
	}
	message := "restarting " + what + " according to its update policy"
	if delay != "" {
		message = delay
	} else if len(startsFresh) > 0 {
		message += "; " + state.ListSome(startsFresh) + " will not keep files that were written outside mounts"
	}
	if refresh.Message != "" {
		message += "; " + refresh.Message
	}
	return r.CommitItems(ctx, rev, message, items...)
}

// describeDelay says why a requested restart has not begun.
func describeDelay(stack, service string, why state.Reason) string {
	message := "the restart of " + state.ServiceKey(stack, service) + " waits: " + why.Message
	if why.ID == catalog.DependsOnFailed {
		message += "; run `gitopsctl retry " + stack + "`"
	}
	return message
}

// describeReason returns the reason that the user gave, as the suffix of a message.
func describeReason(op api.Operation) string {
	if op.Reason == "" {
		return ""
	}
	return " (" + op.Reason + ")"
}

func requestedBy(op api.Operation) state.Reason {
	why := state.Reason{ID: control.ReasonByOperator, Message: "requested by " + op.Actor}
	if op.Reason != "" {
		why.Message += ": " + op.Reason
	}
	return why
}

// runJob starts a run of a job.
func (c *Commands) runJob(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	item, message, err := operate.RunJob(v, r.Stack, r.Service, r.OriginalID(), requestedBy(r.Operation), r.Leader.Now().Log)
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	svc, _ := v.Services.Get(state.ServiceKey(r.Stack, r.Service))
	return r.CommitItems(ctx, svc.Value.Revision, message, item)
}
