package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/builds"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/images"
	"github.com/gitopsd/gitopsd/reconcile/lease"
	"github.com/gitopsd/gitopsd/reconcile/nodes"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// The types that this package exports. Their fields are documented where they are declared.
type (
	// Now is the time of a decision.
	Now = plan.Now
	// Action is the kind of a plan step.
	Action = plan.Action
	// Cause is the origin of a step.
	Cause = plan.Cause
	// Step is one line of a plan.
	Step = plan.Step
	// Placement is a task of a service with its node.
	Placement = plan.Placement
	// Plan is what has to change, and why.
	Plan = plan.Plan
	// Presence is a node's liveness according to gossip.
	Presence = nodes.Presence
	// Sighting is the leader's liveness observation of one node, itself included.
	Sighting = nodes.Sighting
	// LeaseWatch is the leader's memory of when each node began to need leases.
	LeaseWatch = lease.Watch
	// ImageRef is the image of one container of a deployed service.
	ImageRef = images.Ref
	// RefreshRequest asks for the digests that tags point to now.
	RefreshRequest = images.Request
	// RefreshResult is what a refresh does.
	RefreshResult = images.Result
	// BuildPhase is the state of a build.
	BuildPhase = builds.BuildPhase
	// Build is the record of one image, by [BuildName].
	Build = builds.Build
	// VolumeAction is something that is done to the data of a volume, or to its record.
	VolumeAction = volumes.VolumeAction
	// Claim says that an operation is working on copies of volumes.
	Claim = volumes.Claim
	// WrittenFiles says what programs on one node have written to a mounted repository path.
	WrittenFiles = volumes.WrittenFiles
	// StandbyCover says what a standby copy can do for the tasks that use its original.
	StandbyCover = volumes.StandbyCover
	// UndoneJob identifies the run of a job whose writes may be lost.
	UndoneJob = volumes.UndoneJob
	// Split is a volume whose real copy is unknown.
	Split = volumes.Split
	// LocalTask is a task as its own node observes it.
	LocalTask = volumes.LocalTask
	// CopyRole says how a copy of a volume relates to the others.
	CopyRole = data.CopyRole
	// Relation describes how a source's new tip relates to the accepted commit.
	Relation = accept.Relation
	// Review is the policy result for one stack of a revision, covering both its spec and its plan.
	Review = accept.Review
	// Intake is a rendered and reviewed revision of a source.
	Intake = accept.Intake
	// DataNote describes a plan's effect on a volume or directory.
	DataNote = accept.DataNote
	// DataEffect is the code of a [DataNote].
	DataEffect = accept.DataEffect
	// Sync describes whether a stack matches Git.
	Sync = status.Sync
	// Health describes how well a stack or service is running.
	Health = status.Health
	// StackStatus is the current status of a stack.
	StackStatus = status.StackStatus
	// ServiceStatus is the current status of a service.
	ServiceStatus = status.ServiceStatus
	// ScaleStatus is the autoscaling status of a service.
	ScaleStatus = status.ScaleStatus
	// TaskStatus is the current status of a task.
	TaskStatus = status.TaskStatus
	// Update is the change of a service from its last working version.
	Update = status.Update
	// NetworkNotice describes services that work, but without a virtual IP or the routing mesh.
	NetworkNotice = status.NetworkNotice
	// OverlayFault is a pair of live nodes whose tasks cannot reach each other.
	OverlayFault = status.OverlayFault
	// Balancing is a request to turn virtual IPs, the routing mesh and Docker's DNS names on or off.
	Balancing = operate.Balancing
)
