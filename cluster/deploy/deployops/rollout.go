package deployops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// controlRollout promotes, pauses or aborts the rollouts of a service or stack.
func (c *Commands) controlRollout(ctx context.Context, r feature.Request) (api.Result, error) {
	v, now := c.View(), r.Leader.Now().Log
	if !v.Stacks.Has(r.Stack) {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	var items []state.Item
	var known, changed []string
	var rev manifest.Revision
	var halted, hasSkippedSteps bool
	var denial string
	onlyResumes := r.Kind == api.OpPromote
	for key, e := range v.Services.Below(r.Stack + "/") {
		name := key[len(r.Stack)+1:]
		known = append(known, name)
		if r.Service != "" && name != r.Service {
			continue
		}
		next := e.Value
		halted = halted || next.Halted != nil
		isLatest := !next.Started.Before(v.Stacks.Ref(r.Stack).Value.Outcome.Started)
		hasSkippedSteps = hasSkippedSteps || next.SkipsSteps && isLatest
		target, _ := v.Specs.Get(next.Target)
		var item state.Item
		switch {
		case r.Kind == api.OpAbort:
			item = operate.Abort(v, r.Stack, name, state.Reason{
				ID:      catalog.RolloutAborted,
				Message: "aborted: " + cmp.Or(r.Reason, "by "+r.Actor),
			}, now)
		case r.Kind == api.OpPause && rollout.Pause(&next, state.Reason{ID: catalog.RolloutHalted,
			Message: "paused: " + cmp.Or(r.Reason, "by "+r.Actor),
		}.Advise("run `gitopsctl promote %s` to continue", key)):
			item = state.Item{state.Put(key, e.Version, next)}
		case r.Kind == api.OpPromote && rollout.Promote(&next, &target.Value.Service, r.Full, now):
			item = state.Item{state.Put(key, e.Version, next)}
			if why := operate.RestartDelay(v, v.Stacks.Ref(r.Stack).Value, next); why.ID == catalog.PolicyDenied {
				denial = ", but it updates no further task while policy denies it: " + why.Message
			}
		}
		if len(item) == 0 {
			continue
		}
		if !isRolloutOf(v, r.Stack, name, r.Revision) {
			return api.Result{}, api.Conflictf("%s is rolling out %s, not %.64s, so nothing was done; "+
				"see `gitopsctl status %s`", key, e.Value.Revision, r.Revision, r.Stack)
		}
		onlyResumes = onlyResumes && next.Stage == e.Value.Stage
		rev = e.Value.Revision
		changed = append(changed, name)
		items = append(items, item)
		if r.Kind == api.OpAbort && len(item) > 1 {
			break // this item rolls back the whole stack
		}
	}
	what := r.Stack
	if r.Service != "" {
		what += "/" + r.Service
	}
	switch {
	case r.Service != "" && !slices.Contains(known, r.Service):
		return api.Result{}, api.NotFoundf("service", r.Service, known)
	case len(items) == 0 && r.Kind == api.OpPromote && hasSkippedSteps:
		return api.Result{Index: v.Index, Message: "nothing to promote: the latest deployment of " + what +
			" skips its canary or blue-green steps"}, nil
	case len(items) == 0 && r.Kind == api.OpPromote:
		return api.Result{}, api.Conflictf("%s has no rollout step to promote; see `gitopsctl status %s`", what,
			r.Stack)
	case len(items) == 0 && r.Kind == api.OpPause && halted:
		return api.Result{}, api.Conflictf(
			"the rollout of %s is already paused; run `gitopsctl promote %s` to continue", what, what)
	case len(items) == 0 && r.Kind == api.OpPause:
		return api.Result{}, api.Conflictf(
			"%s has no rollout in progress; to stop syncing %s, run `gitopsctl suspend %s`", what, r.Stack, r.Stack)
	case len(items) == 0:
		return api.Result{}, api.Conflictf(
			"%s has no rollout to abort; to return to an earlier revision, run `gitopsctl rollback %s`", what, r.Stack)
	}
	message := map[api.OperationKind]string{
		api.OpPromote: "promoted the rollout of %s",
		api.OpPause:   "paused the rollout of %s",
		api.OpAbort:   "aborted the rollout of %s; rolling back",
	}[r.Kind]
	if onlyResumes {
		message = "resumed the rollout of %s"
	}
	message = fmt.Sprintf(message, r.Stack+"/"+strings.Join(changed, ", ")) + denial
	if stack, _ := v.Stacks.Get(r.Stack); r.Kind == api.OpAbort && stack.Value.Stable != nil {
		message += warnOfNewerData(v, r.Stack, *stack.Value.Stable)
	}
	return r.CommitItems(ctx, rev, message, items...)
}

// isRolloutOf reports whether a commit or tag names the target of a service. That is the revision that has changed the
// service, or the stack's later one that has left it alone. An empty name matches any.
func isRolloutOf(v *state.View, stack, service, name string) bool {
	s := v.Stacks.Ref(stack).Value
	svc, _ := v.Services.Get(state.ServiceKey(stack, service))
	applied := v.AppliedRelease(&s)
	isApplied := applied != nil && applied.Services[service] == svc.Value.Target
	return svc.Value.Revision.HasName(name) || isApplied && s.Applied.Revision.HasName(name)
}

// retry tries again whatever has failed in a stack or service.
func (c *Commands) retry(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	st, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	known := serviceNames(v, &st.Value)
	if r.Service != "" && !slices.Contains(known, r.Service) && !deployment.WentBack(st.Value) {
		return api.Result{}, api.NotFoundf("service", r.Service, known)
	}
	result, err := operate.Retry(v, operate.RetryRequest{
		Stack: r.Stack, Service: r.Service, ID: r.OriginalID(), Why: requestedBy(r.Operation),
	}, r.Leader.Now().Log)
	if err != nil && st.Value.Wanted.Verdict.Deny {
		return api.Result{}, api.Deniedf(catalog.PolicyDenied, "%v", err)
	}
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	for _, name := range result.Companions {
		other, err := operate.Retry(v, operate.RetryRequest{Stack: name, ID: r.OriginalID(), Why: requestedBy(r.Operation)}, r.Leader.Now().Log)
		if err == nil && len(other.Changes) > 0 && len(other.Jobs)+len(other.Restarted) == 0 { // only Git's version starts
			result.Changes = append(result.Changes, other.Changes...)
			result.Message += "; " + other.Message
			result.FollowsGit = result.FollowsGit || other.FollowsGit
		}
	}
	res, err := r.CommitItems(ctx, result.Revision, result.Message, result.Changes)
	res.Source = st.Value.Source
	res.Revision = result.Revision
	if err == nil && result.FollowsGit {
		err = c.Pipeline(r.Leader).Reaccept(ctx, st.Value.Source)
		res.Index = c.View().Index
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
