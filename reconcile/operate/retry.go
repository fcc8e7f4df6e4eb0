package operate

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RetryRequest selects what to try again.
type RetryRequest struct {
	Stack   string
	Service string // empty means all
	ID      string // the new tasks of jobs carry it
	Why     state.Reason
}

// Retrial is what a retry does. It has no changes if nothing has failed.
type Retrial struct {
	Changes state.Item
	Message string
	// Revision is the one whose result the retry has.
	Revision manifest.Revision
	// Jobs run again and Restarted get new tasks, so policy must allow that.
	Jobs, Restarted []string
	// FollowsGit is set if the caller must accept the source's revision again after the changes.
	FollowsGit bool
	// Companions are the other stacks that went back together with this one. The caller retries them too.
	Companions []string
}

// Retry decides how a stack tries again. It repeats rollouts that were rolled back, reruns failed jobs and builds,
// and replaces failing tasks. A pinned stack in which nothing fails returns to the revision that it left.
func Retry(v *state.View, req RetryRequest, now time.Time) (Retrial, error) {
	r, err := retryStack(v, req, now)
	if req.Service == "" && len(r.Changes) > 0 {
		r.Companions = ties.Companions(v, lookup.Stack(v, req.Stack))
	}
	return r, err
}

func retryStack(v *state.View, req RetryRequest, now time.Time) (Retrial, error) {
	e, _ := v.Stacks.Get(req.Stack)
	stack := e.Value
	var r Retrial
	others := ties.Checker{View: v}
	if culprit := others.Culprit(&stack); culprit != "" && req.Service == "" {
		if other := lookup.Stack(v, culprit); ties.IsPinnedByUser(other) || other.Suspended != nil {
			return r, fmt.Errorf("%s waits: %s", req.Stack, others.Explain(culprit, nil).Message)
		}
		return r, fmt.Errorf("%s continues once %s is deployed: run `gitopsctl retry %[2]s`", req.Stack, culprit)
	}
	if !deployment.WentBack(stack) && stack.Applied != nil {
		var err error
		if r, err = retryServices(v, e, req, now); err != nil || len(r.Changes) > 0 {
			return r, err
		}
	}
	r.Revision = stack.Wanted.Revision
	if deployment.WentBack(stack) || stack.Pinned != nil && req.Service == "" {
		repeated := describeRepeated(v, &stack, "")
		stack.Pinned = nil
		stack.RolledBackImages = nil
		r.Changes = state.Item{state.Put(req.Stack, e.Version, stack)}
		r.FollowsGit = true
		r.Message = req.Stack + " syncs from Git again" + repeated
		if stack.Suspended != nil {
			r.Message = req.Stack + " is still not syncing from Git: " + stack.Suspended.Message
		}
		return r, nil
	}
	if r.Changes = RetryBuilds(v, req.Stack); len(r.Changes) > 0 {
		r.Message = "building the images of " + req.Stack + " again"
		return r, nil
	}
	if len(stack.RolledBackImages) > 0 {
		stack.RolledBackImages = nil
		r.Changes = state.Item{state.Put(req.Stack, e.Version, stack)}
		r.Message = fmt.Sprintf("`gitopsctl refresh %s` may now deploy the digests that were rolled back", req.Stack)
		return r, nil
	}
	if w := stack.Wanted; w.Decision != state.DecisionAccepted && len(w.Reasons) > 0 {
		return r, fmt.Errorf("%s cannot deploy %s: %s", req.Stack, w.Revision, w.Reasons[0].Message)
	}
	r.Message = "nothing has failed in " + strings.TrimSuffix(req.Stack+"/"+req.Service, "/")
	return r, nil
}

// retryServices tries the applied release again.
func retryServices(v *state.View, e state.Entry[state.Stack], req RetryRequest, now time.Time) (Retrial, error) {
	stack := e.Value
	r := Retrial{Revision: stack.Applied.Revision}
	failedJobs := findFailedJobs(v, &stack, req.Service)
	var repeated []string
	for key, service := range v.Services.Below(req.Stack + "/") {
		name := strings.TrimPrefix(key, req.Stack+"/")
		svc := service.Value
		target := v.FindSpec(svc.Target)
		isSelected := req.Service == "" || req.Service == name
		switch {
		case target == nil || svc.Removing:
			continue
		case isSelected && svc.Bad != "":
			rollout.Retry(&svc)
			repeated = append(repeated, name)
		case slices.Contains(failedJobs, name):
			if id := findRunningTask(v, key); id != "" {
				return r, fmt.Errorf("%s is still running: wait for it to finish", id)
			}
			requestRun(&svc, target, req.ID, req.Why, now)
			r.Jobs = append(r.Jobs, name)
		case isSelected && !target.Job() && isFailing(v, &stack, name, &svc):
			deployment.Restart(&svc, now)
			r.Restarted = append(r.Restarted, name)
		default:
			continue
		}
		r.Changes = append(r.Changes, state.Put(key, service.Version, svc))
	}
	r.Message = describeRetry(req.Stack, repeated, r)
	if len(repeated) > 0 {
		r.Message += describeRepeated(v, &stack, req.Service)
		stack.RolledBackImages = nil
	}
	if len(r.Changes) == 0 {
		if stack.Outcome.Kind != state.Stalled || req.Service != "" {
			return r, nil
		}
		r.Message = "checking the rollout of " + req.Stack + " again"
	}
	r.FollowsGit = stack.Outcome.Trigger.IsValue() // a commit may have waited for this value
	stack.Undone = slices.DeleteFunc(slices.Clone(stack.Undone), func(u state.Undone) bool {
		return u.IsRetried && slices.Contains(repeated, u.Service) // this attempt has a result of its own
	})
	if stack.Outcome.Trigger.Digests != "" { // a pinned stack wants another release
		deployment.Begin(&stack, *stack.Applied, stack.Outcome.Trigger, now)
	} else {
		deployment.Follow(&stack, *stack.Applied, now)
	}
	r.Changes = append(r.Changes, state.Put(req.Stack, e.Version, stack))
	return r, nil
}

func describeRetry(stack string, repeated []string, r Retrial) string {
	var parts []string
	add := func(format string, names []string) {
		if len(names) > 0 {
			parts = append(parts, fmt.Sprintf(format, stack+"/"+strings.Join(names, ", ")))
		}
	}
	add("retrying the rollout of %s", repeated)
	add("running %s again", r.Jobs)
	add("restarting %s", r.Restarted)
	return strings.Join(parts, "; ")
}

// findFailedJobs returns the jobs whose last run failed, with the other jobs of their gangs. The failure hook and
// scheduled jobs count only if they are named, because the deployment does not wait for them.
func findFailedJobs(v *state.View, stack *state.Stack, named string) (failed []string) {
	release := lookup.Release(v, stack.Applied)
	gangs := map[string]bool{}
	for _, name := range release.Names() {
		key := state.ServiceKey(stack.Name, name)
		svc, _ := v.Services.Get(key)
		target := v.FindSpec(svc.Value.Target)
		isAwaited := deployment.IsOneTimeJob(target) && !deployment.IsFailureHook(release, name)
		isSelected := name == named || named == "" && isAwaited
		if !isSelected || target == nil || !target.Job() {
			continue
		}
		if hasStalled(&svc.Value) || !deployment.IsRollingOut(svc.Value.Step) && hasLastRunFailed(v, key, svc.Value.Target) {
			failed = append(failed, name)
			gangs[target.JobLimit.Gang] = true
		}
	}
	for _, name := range release.Names() {
		if gang := v.ServiceSpec(release.Services[name]).JobLimit.Gang; gang != "" && gangs[gang] {
			failed = append(failed, name)
		}
	}
	return failed
}

// hasLastRunFailed ignores the runs of other versions, which a rollback leaves behind.
func hasLastRunFailed(v *state.View, key, spec string) bool {
	var last state.Task
	for _, t := range v.TasksOf(key) {
		if t.Value.Gen > last.Gen && t.Value.Spec == spec {
			last = t.Value
		}
	}
	report, _ := v.Reports.Get(last.ID)
	return jobs.HasRunFailed(last, report.Value)
}

func findRunningTask(v *state.View, key string) string {
	for _, t := range deployment.TasksOf(v, key) {
		if t.Report.Running() && t.Desired != state.DesiredStop {
			return t.ID
		}
	}
	return ""
}

// hasStalled reports whether a rollout is paused for a cause that new tasks could end. Other pauses end with their
// cause, and the task of a migration must not be interrupted.
func hasStalled(svc *state.Service) bool {
	isWaiting := svc.Reason.Is(catalog.ClassResumes|catalog.ClassStep|catalog.ClassUnplaced) ||
		svc.Reason.ID == catalog.RolloutMigrating
	return svc.Step == state.StepPaused && !isWaiting
}

// isFailing reports whether a service that is not a job has stalled, or does not work although its rollout has ended.
func isFailing(v *state.View, stack *state.Stack, name string, svc *state.Service) bool {
	isDown := func(s state.Site) bool { return s.Service == name && s.IsDown && s.Grade == state.SiteFailing }
	switch {
	case svc.Hold == state.HoldStopped:
		return false
	case svc.Step != state.StepDone:
		return hasStalled(svc)
	case svc.Down.Is(catalog.ClassNoAnswer), slices.ContainsFunc(sites.Of(v, stack.Name), isDown):
		return true
	}
	return slices.ContainsFunc(deployment.TasksOf(v, state.ServiceKey(stack.Name, name)), func(t rollout.Task) bool {
		hasFailed := t.Report.Failures > 0 || t.Report.Retry || t.Report.Health == state.HealthUnhealthy
		return t.Desired == state.DesiredRun && (hasFailed && !t.Report.Ready() || t.Report.Reason.Is(catalog.ClassCrash))
	})
}
