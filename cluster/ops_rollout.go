package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// controlRollout promotes, pauses, aborts or retries the rollouts of a service or stack.
func (l *leader) controlRollout(ctx context.Context, op api.Operation) (api.Result, error) {
	v, now := l.View(), l.Now().Log
	st, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	if op.Kind == api.OpRetry && reconcile.WentBack(st.Value) { // the whole stack was rolled back
		return l.setTracking(ctx, op)
	}
	var items []state.Item
	var known, changed []string
	var rev manifest.Revision
	halted := false
	for key, e := range v.Services.Below(op.Stack + "/") {
		name := key[len(op.Stack)+1:]
		known = append(known, name)
		if op.Service != "" && name != op.Service {
			continue
		}
		next := e.Value
		halted = halted || next.Halted != nil
		target, _ := v.Specs.Get(next.Target)
		var item state.Item
		switch {
		case op.Kind == api.OpAbort:
			item = reconcile.Abort(v, op.Stack, name, state.Reason{
				ID:      rollout.ReasonAborted,
				Message: "aborted: " + cmp.Or(op.Reason, "by "+op.Actor),
			}, now)
		case op.Kind == api.OpPause && rollout.Pause(&next, state.Reason{ID: rollout.ReasonHalted,
			Message: "paused: " + cmp.Or(op.Reason, "by "+op.Actor),
		}.Advise("run `gitopsctl promote %s` to continue", key)):
			item = state.Item{state.Put(key, e.Version, next)}
		case op.Kind == api.OpPromote && rollout.Promote(&next, &target.Value.Service, op.Full, now):
			item = state.Item{state.Put(key, e.Version, next)}
		case op.Kind == api.OpRetry && next.Bad != "":
			rollout.Retry(&next)
			item = state.Item{state.Put(key, e.Version, next)}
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
	case len(items) == 0 && op.Kind == api.OpRetry:
		return api.Result{}, api.Conflictf(
			"%s has no rolled-back update to retry; run `gitopsctl restart %s` to replace its tasks", what, what)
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
		api.OpRetry:   "retrying the rollout of %s",
	}[op.Kind]
	if op.Kind == api.OpRetry { // reset the outcome
		next := st.Value
		reconcile.Follow(&next, *next.Applied, now)
		items[0] = append(items[0], state.Put(op.Stack, st.Version, next))
		rev = next.Applied.Revision
	}
	res, err := l.commitRevision(ctx, op, rev, fmt.Sprintf(message, op.Stack+"/"+strings.Join(changed, ", ")), items...)
	if err == nil && op.Kind == api.OpRetry && st.Value.Outcome.Trigger.IsValue() { // a commit may have waited for this
		err = l.admission.Reaccept(ctx, st.Value.Source)
	}
	return res, err
}
