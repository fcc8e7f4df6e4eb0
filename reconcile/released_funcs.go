package reconcile

import (
	"cmp"
	"iter"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/builds"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/forecast"
	"github.com/gitopsd/gitopsd/reconcile/gc"
	"github.com/gitopsd/gitopsd/reconcile/images"
	"github.com/gitopsd/gitopsd/reconcile/lease"
	"github.com/gitopsd/gitopsd/reconcile/migration"
	"github.com/gitopsd/gitopsd/reconcile/nodes"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/scaling"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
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
func TeamNodes(v *state.View) []team.Node { return nodes.TeamNodes(v) }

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

// PinnedDigest returns the digest that a container of a new spec will inherit from the deployed service.
func PinnedDigest(v *state.View, stack, service string, c *manifest.Container) string {
	return images.PinnedDigest(v, stack, service, c)
}

// ImageRefs lists the images of a service, or of the whole stack if service is empty.
func ImageRefs(v *state.View, stack, service string) []ImageRef {
	return images.Refs(v, stack, service)
}

// PinImages returns the changes that make future tasks use the given digests.
func PinImages(v *state.View, stack string, refs []ImageRef) state.Item {
	return images.Pin(v, stack, refs)
}

// Refresh deploys the newly resolved digests of a stack's tags.
func Refresh(v *state.View, stack string, refs []ImageRef, now time.Time) (items []state.Item, message string) {
	r, err := operate.Refresh(v, RefreshRequest{Stack: stack, Images: refs}, now)
	switch {
	case err != nil:
		return nil, err.Error()
	case len(r.Changes) == 0:
		return nil, r.Message
	}
	return []state.Item{r.Changes}, r.Message
}

// PlanRefresh is [Refresh] with options, and with the details that policy needs.
func PlanRefresh(v *state.View, req RefreshRequest, now time.Time) (RefreshResult, error) {
	return operate.Refresh(v, req, now)
}

// RevisionName returns what a rollback must name to return to a release of a stack: its commit, or the release itself if
// a refresh has deployed that commit again.
func RevisionName(s *state.Stack, to state.Applied) string { return deployment.RevisionName(s, to) }

// Unpin lets a stack follow Git again. The caller writes the stack in one item with the returned changes.
func Unpin(v *state.View, s *state.Stack) state.Item { return operate.Unpin(v, s) }

// WithDigestsOf returns a rendered stack whose tags have the digests that they ran with in an earlier release.
func WithDigestsOf(v *state.View, rendered *manifest.Stack, release string) manifest.Stack {
	return images.WithDigestsOf(v, rendered, release)
}

// OpenUpdateGate returns the changes that start the update and the refreshes that a snapshot covers.
func OpenUpdateGate(v *state.View, stack string, gate state.UpdateGate, now time.Time) state.Item {
	return images.OpenUpdateGate(v, stack, gate, now)
}

// ResolvePendingImages cancels obsolete refreshes, and starts those that no longer need a snapshot.
func ResolvePendingImages(v *state.View, now time.Time) []state.Item {
	return images.ResolvePending(v, now)
}

// BuildName names the record of a container's image.
func BuildName(stack string, c *manifest.Container) string { return builds.Name(stack, c) }

// IsBuilding reports whether a stack waits only for builds that are in progress.
func IsBuilding(s *state.Stack) bool { return builds.IsBuilding(s) }

// PlanBuilds creates, requeues and deletes the build records of the stacks that changed after an index, or of all
// stacks if it is 0.
func PlanBuilds(v *state.View, after uint64) []state.Item { return builds.Plan(v, after) }

// MayMigrate reports whether a task that has never been ready may be migrating data.
func MayMigrate(v *state.View, t state.Task) bool { return migration.MayMigrate(v, t) }

// DeclareClaims registers the claims of a planner.
func DeclareClaims(source func(v *state.View) []Claim) { volumes.DeclareClaims(source) }

// FindConflict returns a claim that an action on copies of volumes must wait for, or nil.
func FindConflict(v *state.View, action VolumeAction, self string, vols ...state.Volume) *Claim {
	return volumes.FindConflict(v, action, self, vols...)
}

// SharesCopy reports whether two lists have data in common on the same node.
func SharesCopy(a, b []state.Volume) bool { return volumes.SharesCopy(a, b) }

// ContainsVolume reports whether the data of one volume includes that of another, regardless of the node.
func ContainsVolume(outer, inner state.Volume) bool { return volumes.ContainsVolume(outer, inner) }

// AwaitedGate returns the record that lets a stack's update start, and whether it waits for one.
func AwaitedGate(v *state.View, stack state.Stack) (state.UpdateGate, bool) {
	return volumes.AwaitedGate(v, stack)
}

// IsBackedUp reports whether the backup policy of a service covers a volume.
func IsBackedUp(stack *manifest.Stack, spec *manifest.Service, vol state.Volume) bool {
	return volumes.IsBackedUp(stack, spec, vol)
}

// IsInBackupPolicy reports whether a service has a backup policy, and mounts a volume at a path that the policy does
// not exclude.
func IsInBackupPolicy(stack string, spec *manifest.Service, vol state.Volume) bool {
	return volumes.IsInBackupPolicy(stack, spec, vol)
}

// IsPortable reports whether a volume's location is managed by gitopsd, unlike a host path or device.
func IsPortable(stack *manifest.Stack, vol state.Volume) bool { return volumes.IsPortable(stack, vol) }

// BackupOriginOf describes the code that last ran on a service's data.
func BackupOriginOf(v *state.View, stack *state.Stack, spec *manifest.Service) state.BackupOrigin {
	return volumes.BackupOriginOf(v, stack, spec)
}

// VolumeUsers returns the sorted keys of the services, and the sorted IDs of the remaining tasks, that use a volume.
func VolumeUsers(v *state.View, key string) (services, tasks []string) { return volumes.Users(v, key) }

// IsVolumeUsed reports whether [VolumeUsers] would return anything.
func IsVolumeUsed(v *state.View, vol state.Volume) bool { return volumes.IsUsed(v, vol) }

// ServicesNeeding returns those services of [VolumeUsers] that would start on this copy.
func ServicesNeeding(v *state.View, vol state.Volume) []string {
	return volumes.ServicesNeeding(v, vol)
}

// MountsVolume reports whether a task with a spec uses a volume of its node.
func MountsVolume(t state.Task, spec *manifest.Service, vol state.Volume) bool {
	return volumes.MountsVolume(t, spec, vol)
}

// UnrecordedVolumes returns the local data that has no record, although a task runs on it and is not being replaced.
func UnrecordedVolumes(v *state.View) []state.Volume { return volumes.Unrecorded(v) }

// RecordWorkCopy returns the changes that make the volume table match what a node has found in a work copy.
func RecordWorkCopy(v *state.View, found state.Volume, wasRecorded bool) state.Item {
	return volumes.RecordWorkCopy(v, found, wasRecorded)
}

// OmittedFromBackup lists the container paths with data that a service's policy neither excludes nor has among the
// saved volumes.
func OmittedFromBackup(v *state.View, stack *manifest.Stack, spec *manifest.Service, saved []state.Volume) []string {
	return volumes.OmittedFromBackup(v, stack, spec, saved)
}

// WrittenName names the record of a stack's mounted path.
func WrittenName(stack, source string) string { return volumes.WrittenName(stack, source) }

// WrittenFileID identifies a file by its path from the stack's directory.
func WrittenFileID(path string) string { return volumes.WrittenFileID(path) }

// WrittenTo yields the records of a stack with their nodes, or those of all stacks if stack is "".
func WrittenTo(v *state.View, stack string) iter.Seq2[string, WrittenFiles] {
	return volumes.WrittenTo(v, stack)
}

// HasFewServers reports whether the cluster has fewer than three servers, and so a single voter.
func HasFewServers(v *state.View) bool { return volumes.HasFewServers(v) }

// CheckStandbyServers returns what the standby of a service cannot do in this cluster, or the zero Reason.
func CheckStandbyServers(v *state.View, service string) state.Reason {
	return volumes.CheckStandbyServers(v, service)
}

// RejectedNodes returns the sorted nodes that have a rejected copy of any of the volumes.
func RejectedNodes(v *state.View, vols []state.Volume) []string {
	return volumes.RejectedNodes(v, vols)
}

// Splits lists the volumes that wait for an operator to choose a copy.
func Splits(v *state.View) []Split { return volumes.Splits(v) }

// AdmitCopies returns the changes that a move needs if an operator once rejected copies, now deleted, at its
// destination.
func AdmitCopies(v *state.View, moved []state.Volume, to string) state.Item {
	return volumes.AdmitCopies(v, moved, to)
}

// DataGates returns, by task ID, why tasks of one node must not start: another task of the same service holds their
// exclusive data.
func DataGates(v *state.View, tasks []LocalTask) map[string]state.Reason {
	return volumes.DataGates(v, tasks)
}

// Rendered reassembles a stack from a release and its specs. It returns false if a part has been
// garbage-collected.
func Rendered(v *state.View, release string) (manifest.Stack, bool) { return v.Rendered(release) }

// PredatesReading reports whether an earlier release may have deployed what a stack exposes.
func PredatesReading(v *state.View, s *state.Stack) bool { return compat.PredatesReading(v, s) }

// IgnoresComposeFile reports whether a notice marks a stack that was deployed without COMPOSE_FILE.
func IgnoresComposeFile(p manifest.Problem) bool { return compat.IgnoresComposeFile(p) }

// UnreadOrigin returns the origin that a [manifest.RuleStoreUnread] problem is about. Clients up to 0.3.0 send no
// subject.
func UnreadOrigin(p manifest.Problem) string {
	return cmp.Or(p.Subject, sentence.StoreOrigin(p.Message))
}

// WithDeferralNotices adds the earlier notices that keep formerly ignored settings inactive.
func WithDeferralNotices(problems, earlier []manifest.Problem) []manifest.Problem {
	return compat.WithDeferralNotices(problems, earlier)
}

// KeepDeployed keeps the stacks of a carried-over bundle as they are deployed, if only an upgrade of gitopsd makes them
// render differently. isFirst is set for a leader's first rendering of the source.
func KeepDeployed(v *state.View, b *manifest.Bundle, isFirst bool) *manifest.Bundle {
	return compat.KeepDeployed(v, b, isFirst)
}

// Preview returns what a revision would change, by running Accept and Decide on a fork of the state.
func Preview(v *state.View, in Intake, now Now) (Plan, error) {
	return forecast.Preview(v, in, now, simulate)
}

// Forecast is [Preview] for users: it adds the waits of each stack, and warnings about downtime.
func Forecast(v *state.View, in Intake, now Now) (Plan, error) {
	return forecast.ForUsers(v, in, now, simulate)
}

// DrainImpact describes the services that draining a node stops, and the ports that the node stops serving.
func DrainImpact(v *state.View, node string, now Now) []string {
	return forecast.DrainImpact(v, node, now, simulate)
}

// CheckRestart returns why running tasks could not start again after a hold and the changes, or "".
func CheckRestart(v *state.View, tasks []state.Task, changes state.Item, now Now) string {
	return forecast.CheckRestart(v, tasks, changes, now, simulate)
}

// ChooseVolume returns the changes that make a copy the real one, and a message for the user.
func ChooseVolume(v *state.View, id string, now Now) (state.Item, string, error) {
	return operate.ChooseVolume(v, id, now, simulate)
}

// RoleOf returns the role of a volume's copy.
func RoleOf(v *state.View, vol state.Volume) CopyRole { return data.RoleOf(v, vol) }

// Accept plans the effect of a revision: which stacks follow it, are blocked, fail, or are removed.
func Accept(v *state.View, in Intake) Plan { return accept.Revision(v, in) }

// RollbackHolds returns the reasons for which a commit would wait that returned one stack to an earlier version.
func RollbackHolds(
	v *state.View, earlier *manifest.Stack, changedFiles func(was, next manifest.Mount) ([]string, error),
) []state.Reason {
	return accept.RollbackHolds(v, earlier, changedFiles)
}

// Earlier gathers every spec that the stack could roll back to into one stack, for policy to evaluate.
//
// Deprecated: Policy does not decide on automatic rollbacks.
func Earlier(v *state.View, stack string) (manifest.Stack, bool) { return accept.Earlier(v, stack) }

// CarryOver adapts a freshly rendered bundle to the deployed stacks, so that a newer renderer alone changes none of
// them, and adds notices about changes that have no effect.
func CarryOver(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	return accept.CarryOver(v, b, format)
}

// Data lists the volumes and directories that a revision would create empty or leave behind.
func Data(v *state.View, b *manifest.Bundle) []DataNote { return accept.Data(v, b) }

// Back previews a manual rollback of a stack to a stored release.
func Back(v *state.View, stack string, to state.Applied, now Now) ([]Step, error) {
	return forecast.Back(v, stack, to, now)
}

// StatusOf returns the status of a stack, or false if it does not exist.
func StatusOf(v *state.View, name string) (StackStatus, bool) { return status.OfStack(v, name) }

// Statuses returns the status of every stack, sorted by name.
func Statuses(v *state.View) []StackStatus { return status.All(v) }

// LastRun returns the newest finished run, or nil.
func LastRun(runs []TaskStatus) *TaskStatus { return status.LastRun(runs) }

// ExpireLeases corrects the statuses of a node that has had no leader for some time, and so cannot report to the log.
func ExpireLeases(v *state.View, stacks []StackStatus, self string, leaderless time.Duration) {
	status.ExpireLeases(v, stacks, self, leaderless)
}

// NetworkNotices returns the notices for the whole cluster.
func NetworkNotices(v *state.View) []NetworkNotice { return status.NetworkNotices(v) }

// OverlayFaults returns the faults that nodes report.
func OverlayFaults(v *state.View) []OverlayFault { return status.OverlayFaults(v) }

// OverlayChanges returns the events for a node that replaces its list of unreachable peers.
func OverlayChanges(v *state.View, node string, unreachable []string) []state.Reason {
	return status.OverlayChanges(v, node, unreachable)
}

// Abort returns the change that rolls a service back at a user's request, and its stack too with rollback: stack.
func Abort(v *state.View, stack, service string, why state.Reason, now time.Time) state.Item {
	return operate.Abort(v, stack, service, why, now)
}

// RollbackTarget returns the entry of a stack's history that a manual rollback selects.
func RollbackTarget(v *state.View, stack state.Stack, commit string) (target state.Outcome, found bool) {
	return operate.RollbackTarget(v, stack, commit)
}

// RollBackStack makes an earlier release the applied one of a stack, and pins it with a message.
func RollBackStack(v *state.View, stack *state.Stack, to state.Applied, message string, now time.Time) state.Item {
	return operate.RollBackStack(v, stack, to, message, now)
}

// ResetRollouts returns the changes that make a stopped stack deploy as if for the first time.
func ResetRollouts(v *state.View, stack string, now time.Time) state.Item {
	return operate.ResetRollouts(v, stack, now)
}

// CanRestart reports whether a service has a version to restart.
func CanRestart(v *state.View, stack *state.Stack, name string, svc *state.Service) bool {
	return operate.CanRestart(v, stack, name, svc)
}

// RestartDelay returns what a requested restart has to wait for, or an empty reason.
func RestartDelay(v *state.View, stack state.Stack, svc state.Service) state.Reason {
	return operate.RestartDelay(v, stack, svc)
}

// ApproveImageData returns the changes that end a stack's waits with [ReasonImageMovedData].
func ApproveImageData(v *state.View, stack *state.Stack) state.Item {
	return operate.ApproveImageData(v, stack)
}

// RetryBuilds returns the changes that queue a stack's failed builds again, or nil if there are none.
func RetryBuilds(v *state.View, stack string) []state.Change { return operate.RetryBuilds(v, stack) }

// RunJob returns the change that runs a job now, and a message for the user.
func RunJob(
	v *state.View, stack, service, request string, why state.Reason, now time.Time,
) (state.Item, string, error) {
	return operate.RunJob(v, stack, service, request, why, now)
}

// ConfirmGone returns the change that releases a held node's tasks for rescheduling, and a message for the user.
func ConfirmGone(v *state.View, id string) (item state.Item, message string, err error) {
	return operate.ConfirmGone(v, id)
}

// RemoveNode returns the change that removes a node from the cluster.
func RemoveNode(v *state.View, id string, force bool, now Now) (item state.Item, message string, err error) {
	return operate.RemoveNode(v, id, force, now)
}

// SetBalancing returns the changes for a request and a summary for the operator.
func SetBalancing(v *state.View, b Balancing) (items []state.Item, summary string, err error) {
	return operate.SetBalancing(v, b)
}

// Scale plans a service's replica count from one sample per metric, and returns the memory for the next call.
func Scale(
	v *state.View, key string, samples []autoscale.Sample, memory autoscale.Memory, now Now,
) (Plan, autoscale.Memory) {
	return scaling.Scale(v, key, samples, memory, now)
}

// CanSleep reports whether a service may be scaled to zero for lack of requests.
func CanSleep(v *state.View, key string) bool { return scaling.CanSleep(v, key) }

// Sleep plans to scale an idle service to zero.
func Sleep(v *state.View, key string) Plan { return scaling.Sleep(v, key) }

// Wake plans to restore the tasks of a sleeping service.
func Wake(v *state.View, key string) Plan { return scaling.Wake(v, key) }

// Collect plans the deletion of unreferenced objects: releases, specs, former secrets, digests, networks, idle subnets,
// tasks and records of removed nodes, and the oldest events.
func Collect(v *state.View) Plan { return gc.Collect(v) }

// Blobs returns the sorted digests of all files that stored specs use.
func Blobs(v *state.View) []string { return gc.Blobs(v) }

// BlobsOf returns the digests of a service's mounted files and seccomp profiles, possibly with duplicates.
func BlobsOf(s *manifest.Service) []string { return gc.BlobsOf(s) }

// VolumeName names the data of a mount within its kind: a named volume by its real name, an anonymous one by its
// container's slot and target, a data path by stack and path, a bind by its path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	return data.VolumeName(stack, container, slot, m)
}

// SlotVolumes returns the name prefix of a container's anonymous volumes in a slot.
func SlotVolumes(stack, container string, slot int) string {
	return data.SlotVolumes(stack, container, slot)
}
