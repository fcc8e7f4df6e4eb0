// Package imagecheck decides what a health check means that a single task inherits from its image. Its owner has not
// written it, and a setting of the program can break it, so the task's sites and ports tell whether it serves.
//
// Readiness stays as the node reports it. Routes, service_healthy and the Docker API therefore still follow the check.
package imagecheck

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The next steps for a task that fails such a check.
const (
	AdviseDisabling  = "if the program works, set `healthcheck: {disable: true}`"
	AdviseRestarting = "if it hangs, set `x-gitops: {restartUnhealthy: true}`"
)

// IsInherited reports whether a service has one replica, and leaves its health check, if any, to its image. The formats
// other than Compose disable that check.
func IsInherited(spec *manifest.Service) bool {
	isSingle := spec.Replicas == 1 && !spec.IsGlobal() && spec.Autoscale == nil && !spec.Job()
	return isSingle && leavesCheckToImage(spec)
}

func leavesCheckToImage(spec *manifest.Service) bool {
	if spec.RestartUnhealthy || len(spec.Containers) == 0 {
		return false
	}
	c := spec.Main()
	isDeclared := c.Health != nil && (c.Health.Disabled || len(c.Health.Test) > 0)
	return !isDeclared && c.Probe == nil && c.Startup == nil
}

// IsUnpassed reports whether a task runs, and only an inherited check keeps it from being ready.
func IsUnpassed(spec *manifest.Service, r *state.Report) bool {
	return awaitsCheck(r) && IsInherited(spec) && !slices.ContainsFunc(spec.Containers, hasOwnCheck)
}

func awaitsCheck(r *state.Report) bool {
	return r.Running() && (r.Health == state.HealthStarting || r.Health == state.HealthUnhealthy)
}

func hasOwnCheck(c manifest.Container) bool {
	return c.Readiness != nil || c.Health != nil && len(c.Health.Test) > 0
}

// HasFailed reports whether a health check has used up its retries.
func HasFailed(r *state.Report) bool {
	return r.Health == state.HealthUnhealthy || r.Reason.Cause.Code == state.CauseNeverPassed
}

// Waive returns a report as if the task had no check, if that check decides nothing. It does not modify r.
func Waive(v *state.View, svc *state.Service, t *state.Task, r *state.Report) *state.Report {
	isWaived := svc.WaivedCheck != "" && IsUnpassed(v.ServiceSpec(t.Spec), r)
	if !isWaived && !IsForeign(v, svc, t, r) {
		return r
	}
	waived := *r
	waived.Health = state.HealthHealthy
	waived.Reason = state.Reason{}
	return &waived
}

// ReportOf is [Waive] for the stored report of a task.
func ReportOf(v *state.View, t *state.Task) *state.Report {
	r := lookup.Report(v, t.ID)
	if r.Ready() {
		return r
	}
	return Waive(v, lookup.Service(v, t.Key()), t, r)
}

// FindUnpassed returns the only task that a service runs if it [IsUnpassed], or nil.
func FindUnpassed(v *state.View, key string) (found *state.Task) {
	for id, e := range v.TasksOf(key) {
		if e.Value.Desired != state.DesiredRun {
			continue
		}
		r := lookup.Report(v, id)
		if found != nil || r.Ready() || !IsUnpassed(v.ServiceSpec(e.Value.Spec), r) {
			return nil
		}
		found = &v.Tasks.Ref(id).Value
	}
	return found
}

// AttemptOf returns the value of [state.Site.ServedBy] for the current attempt of a task.
func AttemptOf(v *state.View, task string) string {
	return fmt.Sprint(task, "#", lookup.Report(v, task).Attempt)
}

// HasAnswered reports whether the current attempt of a task has served a site without passing its check.
func HasAnswered(v *state.View, t *state.Task) bool {
	for _, e := range state.Sites.Below(v, t.Stack+"/") {
		if e.Value.ServedBy == AttemptOf(v, t.ID) {
			return true
		}
	}
	return false
}
