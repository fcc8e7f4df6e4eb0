// Package operate turns the commands of operators into changes of the log. Each function checks its request against a
// view, and returns the changes for its caller to commit. The next decision acts on them.
package operate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// Abort returns the change that rolls a service back at a user's request, and its stack too with
// rollback: stack. It is empty if there is nothing to abort.
func Abort(v *state.View, stack, service string, why state.Reason, now time.Time) state.Item {
	key := state.ServiceKey(stack, service)
	st, _ := v.Stacks.Get(stack)
	e, _ := v.Services.Get(key)
	target, known := v.Specs.Get(e.Value.Target)
	if !known || e.Value.Bad != "" || st.Value.Applied == nil || !deployment.CanRollBack(v, &e.Value) {
		return nil
	}
	if e.Value.Step != state.StepPaused {
		e.Value.Reason = why
	}
	e.Value.BadReason = e.Value.Reason // a failing rollback overwrites the reason
	e.Value.Reason = why
	rollout.GoBack(&e.Value, &target.Value.Service, deployment.TasksOf(v, key), now)
	item := state.Item{state.Put(key, e.Version, e.Value)}
	if rel, _ := v.Releases.Get(st.Value.Applied.Release); rel.Value.Stack.RollbackStack && st.Value.Back == nil {
		st.Value.Back = deployment.StackRollbackReason(service, why)
		item = append(item, state.Put(stack, st.Version, st.Value))
	}
	return item
}

// RollbackTarget returns the entry of a stack's history that a manual rollback selects. commit is a
// prefix or a version; if it is empty, the newest deployed entry that changes something is selected. One commit can
// have several releases, because variables, secrets and digests change, so a deployed entry precedes a newer failed one.
// The prefix of a release selects exactly that one.
func RollbackTarget(v *state.View, stack state.Stack, commit string) (target state.Outcome, found bool) {
	if commit == "" && lacksEarlierDigests(&stack) {
		return target, false
	}
	if o, isNamed := findByRelease(v, &stack, commit); isNamed {
		return o, true
	}
	commit = commitOfName(&stack, commit)
	// After a failure, a return to the same release ends the deployment that failed.
	hasSucceeded := stack.Outcome.Kind == state.Deployed && stack.Pinned == nil
	needsOtherRelease := hasSucceeded || stack.Outcome.Trigger.Kind == state.TriggerImage
	for _, o := range stack.History {
		if !strings.HasPrefix(o.Revision.Commit, commit) || !v.Releases.Has(o.Release) {
			continue
		}
		if commit == "" && needsOtherRelease && o.Release == stack.Outcome.Release {
			continue
		}
		if isFailedRefresh(v, &stack, o) { // it shares its commit with the deployments that have worked
			continue
		}
		if working := o.WorkingRelease(); working != "" {
			if commit == "" && probation.HasCrashedSpec(v, stack.Name, working) {
				continue
			}
			o.Release = working
			if deployment.HasRotatedStable(&stack) && stack.Stable.Revision == o.Revision {
				o.Release = stack.Stable.Release
			}
			return o, true
		}
		isOfCommit := o.Trigger.Kind == "" // otherwise a new value or image has failed, which the commit does not have
		if commit != "" && !found && isOfCommit {
			target, found = o, true
		}
	}
	return target, found
}

// commitOfName returns the commit that a version has last stood for in a stack. It returns any other name as it is.
func commitOfName(s *state.Stack, name string) string {
	for _, o := range append([]state.Outcome{s.Outcome}, s.History...) {
		if o.Revision.HasName(name) && !strings.HasPrefix(o.Revision.Commit, name) {
			return o.Revision.Commit
		}
	}
	return name
}

// minReleasePrefix is the number of characters that name a release.
const minReleasePrefix = 8

// findByRelease returns the newest entry of the history whose release has a prefix.
func findByRelease(v *state.View, s *state.Stack, prefix string) (state.Outcome, bool) {
	for _, o := range s.History {
		o.Release = cmp.Or(o.WorkingRelease(), o.Release)
		if len(prefix) >= minReleasePrefix && strings.HasPrefix(o.Release, prefix) && v.Releases.Has(o.Release) {
			return o, true
		}
	}
	return state.Outcome{}, false
}

// isFailedRefresh reports whether an entry of the history is a refresh that was rolled back, or has crashed since.
func isFailedRefresh(v *state.View, s *state.Stack, o state.Outcome) bool {
	if o.Trigger.Digests == "" {
		return false
	}
	specs := lookup.Hashes(lookup.ReleaseByHash(v, o.Release))
	hasCrashed := func(svc *state.Service) bool { return slices.Contains(specs, svc.Probation.Crashed) }
	return images.HasRolledBackDigest(v, s, o.Trigger) || lookup.HasService(v, s.Name, hasCrashed)
}

// lacksEarlierDigests reports whether the latest deployment is a refresh from before log format 13, which has
// overwritten the digests that a rollback would need.
func lacksEarlierDigests(s *state.Stack) bool {
	return s.Outcome.Trigger.Kind == state.TriggerImage && s.Outcome.Trigger.Digests == ""
}

// RollBackStack makes an earlier release the applied one of a stack, and pins it with a message. The caller writes the
// stack in one item with the returned changes.
func RollBackStack(v *state.View, stack *state.Stack, to state.Applied, message string, now time.Time) state.Item {
	rel, _ := v.Releases.Get(to.Release)
	item := deployment.RestartRelocated(v, stack, rel.Value, now)
	for key, e := range v.Services.Below(stack.Name + "/") { // as after a revert, which has failed on the newer data
		svc := e.Value
		keepsSpec := svc.Target == rel.Value.Services[key[len(stack.Name)+1:]]
		isWritten := slices.ContainsFunc(item, func(c state.Change) bool { return c.Key == key })
		isRepeated := stack.IsRollback() && stack.Applied.Release == to.Release
		switch {
		case isWritten:
			continue
		case keepsSpec && deployment.HasFailed(&svc) && svc.Reason.ID != catalog.RolloutMigrating && svc.Bad == "":
			deployment.Restart(&svc, now)
		case isRepeated && svc.Bad == rel.Value.Services[key[len(stack.Name)+1:]] && svc.Bad != "": // now perhaps with its data
			rollout.Retry(&svc)
		default:
			continue
		}
		item = append(item, state.Put(key, e.Version, svc))
	}
	images.Remember(v, stack)
	if stack.Wanted.Trigger.Kind == state.TriggerImage && to.Release == stack.Wanted.Release { // a return is no refresh
		stack.Wanted.Trigger = state.Trigger{}
	}
	deployment.Follow(stack, to, now)
	stack.Pinned = &state.Reason{ID: catalog.StackPinned, Message: message}
	return item
}

// ResetRollouts returns the changes that make a stopped stack deploy as if for the first time. Earlier
// failures and completed jobs are forgotten, because they concern data that has been replaced.
func ResetRollouts(v *state.View, stack string, now time.Time) (item state.Item) {
	e, _ := v.Stacks.Get(stack)
	if e.Value.Applied == nil {
		return nil
	}
	for id, task := range v.Tasks.Below(stack + "/") {
		item = append(item, plan.DeleteTask(v, id, task.Version)...)
	}
	retired, _ := v.Retired.Get(state.RetiredKey)
	for key, service := range v.Services.Below(stack + "/") {
		retired.Value.Gen = max(retired.Value.Gen, service.Value.Gen)
		item = append(item, state.Delete[state.Service](key, service.Version))
	}
	next := e.Value
	next.Stable, next.History = nil, nil
	deployment.Follow(&next, *next.Applied, now)
	return append(item, state.Put(state.RetiredKey, retired.Version, retired.Value), state.Put(stack, e.Version, next))
}

// CanRestart reports whether a service has a version to restart. One that has left Git has none if it was stopped for its
// successor, or if its last update never served.
func CanRestart(v *state.View, stack *state.Stack, name string, svc *state.Service) bool {
	isLeaving := stack.Wanted.Removal() || change.DepartureOf(stack, v.AppliedRelease(stack), name).IsDropped()
	return !isLeaving || svc.Stable == svc.Target
}

// RestartDelay returns what a requested restart has to wait for, or an empty reason. svc is the service with the
// request applied.
func RestartDelay(v *state.View, stack state.Stack, svc state.Service) state.Reason {
	target := v.FindSpec(svc.Target)
	switch {
	case target == nil:
		return state.Reason{}
	case svc.Hold != "":
		return plan.Reasonf(catalog.ReasonDependsOn, "it is stopped, or held by a volume operation")
	}
	return dependency.Stack{View: v, Stack: &stack}.HoldReason(&svc, target)
}

// ApproveImageData returns the changes that end a stack's waits with [catalog.DataImageMoved].
func ApproveImageData(v *state.View, stack *state.Stack) (item state.Item) {
	for key, e := range v.Services.Below(stack.Name + "/") {
		if t, problem := migration.FindMovedImageData(v, stack, key, &e.Value); problem != "" {
			t.Task.MayStartEmpty = true
			item = append(item, state.Put(t.ID, t.Version, t.Task))
		}
	}
	return item
}

// RetryBuilds returns the changes that queue a stack's failed builds again, or nil if there are none.
func RetryBuilds(v *state.View, stack string) (changes []state.Change) {
	for name, e := range builds.Builds.Below(v, stack+"/") {
		if b := e.Value; b.Phase == builds.BuildFailed || b.Failures+b.Waits > 0 {
			if !b.IsActive() {
				b.Phase = builds.BuildPending
			}
			b.ForgetFailures()
			changes = append(changes, builds.Builds.Put(name, e.Version, b))
		}
	}
	if e, _ := v.Stacks.Get(stack); len(changes) > 0 && builds.IsBlocked(&e.Value) {
		e.Value.Waits = nil // status must not show the old failure until the next decision
		changes = append(changes, state.Put(stack, e.Version, e.Value))
	}
	return changes
}
