package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// controlRollout promotes, pauses or aborts the rollouts of a service or stack.
func (l *leader) controlRollout(ctx context.Context, op api.Operation) (api.Result, error) {
	v, now := l.View(), l.Now().Log
	if !v.Stacks.Has(op.Stack) {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	var items []state.Item
	var known, changed []string
	var rev manifest.Revision
	var halted, hasSkippedSteps bool
	var denial string
	for key, e := range v.Services.Below(op.Stack + "/") {
		name := key[len(op.Stack)+1:]
		known = append(known, name)
		if op.Service != "" && name != op.Service {
			continue
		}
		next := e.Value
		halted = halted || next.Halted != nil
		isLatest := !next.Started.Before(v.Stacks.Ref(op.Stack).Value.Outcome.Started)
		hasSkippedSteps = hasSkippedSteps || next.SkipsSteps && isLatest
		target, _ := v.Specs.Get(next.Target)
		var item state.Item
		switch {
		case op.Kind == api.OpAbort:
			item = operate.Abort(v, op.Stack, name, state.Reason{
				ID:      catalog.RolloutAborted,
				Message: "aborted: " + cmp.Or(op.Reason, "by "+op.Actor),
			}, now)
		case op.Kind == api.OpPause && rollout.Pause(&next, state.Reason{ID: catalog.RolloutHalted,
			Message: "paused: " + cmp.Or(op.Reason, "by "+op.Actor),
		}.Advise("run `gitopsctl promote %s` to continue", key)):
			item = state.Item{state.Put(key, e.Version, next)}
		case op.Kind == api.OpPromote && rollout.Promote(&next, &target.Value.Service, op.Full, now):
			item = state.Item{state.Put(key, e.Version, next)}
			if why := operate.RestartDelay(v, v.Stacks.Ref(op.Stack).Value, next); why.ID == catalog.PolicyDenied {
				denial = ", but it updates no further task while policy denies it: " + why.Message
			}
		}
		if len(item) == 0 {
			continue
		}
		rev = e.Value.Revision
		changed = append(changed, name)
		items = append(items, item)
		if op.Kind == api.OpAbort && len(item) > 1 {
			break // this item rolls back the whole stack
		}
	}
	what := op.Stack
	if op.Service != "" {
		what += "/" + op.Service
	}
	switch {
	case op.Service != "" && !slices.Contains(known, op.Service):
		return api.Result{}, api.NotFoundf("service", op.Service, known)
	case len(items) == 0 && op.Kind == api.OpPromote && hasSkippedSteps:
		return api.Result{Index: v.Index, Message: "nothing to promote: the latest deployment of " + what +
			" skips its canary or blue-green steps"}, nil
	case len(items) == 0 && op.Kind == api.OpPromote:
		return api.Result{}, api.Conflictf("%s has no rollout step to promote; see `gitopsctl status %s`", what,
			op.Stack)
	case len(items) == 0 && op.Kind == api.OpPause && halted:
		return api.Result{}, api.Conflictf(
			"the rollout of %s is already paused; run `gitopsctl promote %s` to continue", what, what)
	case len(items) == 0 && op.Kind == api.OpPause:
		return api.Result{}, api.Conflictf(
			"%s has no rollout in progress; to stop syncing %s, run `gitopsctl suspend %s`", what, op.Stack, op.Stack)
	case len(items) == 0:
		return api.Result{}, api.Conflictf(
			"%s has no rollout to abort; to return to an earlier revision, run `gitopsctl rollback %s`", what, op.Stack)
	}
	message := map[api.OperationKind]string{
		api.OpPromote: "promoted the rollout of %s",
		api.OpPause:   "paused the rollout of %s",
		api.OpAbort:   "aborted the rollout of %s; rolling back",
	}[op.Kind]
	message = fmt.Sprintf(message, op.Stack+"/"+strings.Join(changed, ", ")) + denial
	if stack, _ := v.Stacks.Get(op.Stack); op.Kind == api.OpAbort && stack.Value.Stable != nil {
		message += warnOfNewerData(v, op.Stack, *stack.Value.Stable)
	}
	return l.commitRevision(ctx, op, rev, message, items...)
}

// retry tries again whatever has failed in a stack or service.
func (l *leader) retry(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	st, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	known := serviceNames(v, &st.Value)
	if op.Service != "" && !slices.Contains(known, op.Service) && !deployment.WentBack(st.Value) {
		return api.Result{}, api.NotFoundf("service", op.Service, known)
	}
	r, err := operate.Retry(v, operate.RetryRequest{
		Stack: op.Stack, Service: op.Service, ID: originalID(op), Why: requestedBy(op),
	}, l.Now().Log)
	if err != nil && st.Value.Wanted.Verdict.Deny {
		return api.Result{}, api.Deniedf(catalog.PolicyDenied, "%v", err)
	}
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	for _, name := range r.Companions {
		other, err := operate.Retry(v, operate.RetryRequest{Stack: name, ID: originalID(op), Why: requestedBy(op)}, l.Now().Log)
		if err == nil && len(other.Changes) > 0 && len(other.Jobs)+len(other.Restarted) == 0 { // only Git's version starts
			r.Changes = append(r.Changes, other.Changes...)
			r.Message += "; " + other.Message
			r.FollowsGit = r.FollowsGit || other.FollowsGit
		}
	}
	res, err := l.commitRevision(ctx, op, r.Revision, r.Message, r.Changes)
	res.Source = st.Value.Source
	res.Revision = r.Revision
	if err == nil && r.FollowsGit {
		err = l.admission.Reaccept(ctx, st.Value.Source)
		res.Index = l.View().Index
	}
	return res, err
}

// serviceNames lists the services that a stack runs or is about to run.
func serviceNames(v *state.View, stack *state.Stack) (names []string) {
	if release := v.AppliedRelease(stack); release != nil {
		names = release.Names()
	}
	for key := range v.Services.Below(stack.Name + "/") {
		names = append(names, strings.TrimPrefix(key, stack.Name+"/"))
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}
