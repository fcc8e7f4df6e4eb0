package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// AwaitsData reports whether a reason asks an operator to move, choose or provide a volume.
func AwaitsData(why state.Reason) bool { return plan.AwaitsData(why) }

// Follow makes a release the stack's applied one.
func Follow(s *state.Stack, to state.Applied, now time.Time) { deployment.Follow(s, to, now) }

// Deployments returns the outcomes of a stack as users see them, newest first.
func Deployments(s state.Stack) []state.Outcome { return deployment.All(s) }

// WentBack reports whether a whole stack was rolled back automatically.
func WentBack(s state.Stack) bool { return deployment.WentBack(s) }

// NextStep returns the advice for a deployment that was rolled back.
func NextStep(stack string, o state.Outcome) string { return deployment.NextStep(stack, o) }

// NotUndone returns a message suffix that names the jobs whose effects a rollback leaves in place, or "" if none ran.
func NotUndone(v *state.View, stack, from, to string) string {
	return deployment.NotUndone(v, stack, from, to)
}

// Move returns the changes that restart unchanged services whose data has a new location in the release.
func Move(v *state.View, stack *state.Stack, to state.Release, now time.Time) state.Item {
	return deployment.RestartRelocated(v, stack, to, now)
}

// IsSpared reports whether a job was rolled back from a version without replicas, such as an install hook after an
// upgrade.
func IsSpared(v *state.View, svc *state.Service) bool { return deployment.IsSpared(v, svc) }

// HoldsOn returns the holds that cover a service.
func HoldsOn(v *state.View, stack, service string) []state.Hold {
	return deployment.HoldsOn(v, stack, service)
}

// UnstoppedTasks returns the tasks that a hold selects and that may still run, including those on unreachable nodes.
func UnstoppedTasks(v *state.View, stack string, hold state.Hold) []state.Task {
	return deployment.UnstoppedTasks(v, stack, hold)
}
