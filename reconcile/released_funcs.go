package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lease"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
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

// IsNodeLost reports whether a node gets no leases: it was removed, is gone, or does not replicate the log.
func IsNodeLost(v *state.View, node string) bool { return nodes.IsLost(v, node) }

// StuckMessage returns the text to show for a [state.Node.Stuck] value.
func StuckMessage(stuck string) string { return nodes.StuckMessage(stuck) }

// StuckReason returns that text with its next step, as a reason without an ID.
func StuckReason(stuck string) state.Reason { return nodes.StuckReason(stuck) }

// Desired returns how many tasks a service should have: its replicas, one per eligible and reachable node, or zero if
// it is scheduled.
func Desired(v *state.View, stack string, spec *state.Spec) int { return nodes.Desired(v, stack, spec) }

// TeamNodes returns the nodes as the limits of a source see them, by ID.
func TeamNodes(v *state.View) (out []team.Node) { return nodes.TeamNodes(v) }

// IsNodeAllowed reports whether the source of a service, given as stack/service, may use a node.
func IsNodeAllowed(v *state.View, service, node string) bool {
	return nodes.IsNodeAllowed(v, service, node)
}

// CheckConstraints returns why a service's constraints exclude a node, or "".
func CheckConstraints(v *state.View, spec *manifest.Service, node string) string {
	return nodes.CheckConstraints(v, spec, node)
}

// Observe plans the node changes that follow from the sightings, of which each node has at most one.
func Observe(v *state.View, seen []Sighting, now Now) (p Plan, wake time.Time) {
	return nodes.Observe(v, seen, now)
}

// Leased returns the sorted tasks that a node needs leases for.
func Leased(v *state.View, node string) []string { return lease.Leased(v, node) }

// Leasable reports whether a node may get a lease for a task.
func Leasable(v *state.View, node, task string) bool { return lease.Leasable(v, node, task) }

// HasStopped reports whether a task has certainly stopped: its node has said so or was removed, or its last lease has
// expired.
func HasStopped(v *state.View, t state.Task, now Now) (stopped bool, at time.Time) {
	return lease.HasStopped(v, t, now)
}
