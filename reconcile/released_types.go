package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/accept"
	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/forecast"
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/internal/jobs"
	"github.com/gitopsd/gitopsd/reconcile/internal/lease"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/operate"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/status"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
)

// Now is the time of a decision.
type Now = plan.Now

// Action is the kind of a plan step.
type Action = plan.Action

// Cause is the origin of a step.
type Cause = plan.Cause

// Step is one line of a plan.
type Step = plan.Step

// Placement is a task of a service with its node.
type Placement = plan.Placement

// Plan is what has to change, and why.
type Plan = plan.Plan

// Presence is a node's liveness according to gossip.
type Presence = nodes.Presence

// Sighting is the leader's liveness observation of one node, itself included.
type Sighting = nodes.Sighting

// LeaseWatch is the leader's memory of when each node began to need leases.
type LeaseWatch = lease.Watch

// ImageRef is the image of one container of a deployed service.
type ImageRef = images.Ref

// BuildPhase is the state of a build.
type BuildPhase = builds.BuildPhase

// Build is the record of one image, by [BuildName].
type Build = builds.Build

// VolumeAction is something that is done to the data of a volume, or to its record.
type VolumeAction = volumes.VolumeAction

// Claim says that an operation is working on copies of volumes.
type Claim = volumes.Claim

// WrittenFiles says what programs on one node have written to a mounted repository path.
type WrittenFiles = volumes.WrittenFiles

// StandbyCover says what a standby copy can do for the tasks that use its original.
type StandbyCover = volumes.StandbyCover

// UndoneJob identifies the run of a job whose writes may be lost.
type UndoneJob = volumes.UndoneJob

// Split is a volume whose real copy is unknown.
type Split = volumes.Split

// LocalTask is a task as its own node observes it.
type LocalTask = volumes.LocalTask

// Schedule is the input of a decision about a scheduled service.
type Schedule = jobs.Schedule

// CopyRole says how a copy of a volume relates to the others.
type CopyRole = data.CopyRole

// Relation describes how a source's new tip relates to the accepted commit.
type Relation = accept.Relation

// Review is the policy result for one stack of a revision, covering both its spec and its plan.
type Review = accept.Review

// Intake is a rendered and reviewed revision of a source.
type Intake = accept.Intake

// DataNote describes a plan's effect on a volume or directory.
type DataNote = accept.DataNote

// DataEffect is the code of a [DataNote].
type DataEffect = accept.DataEffect

// Simulator runs a decision in which every rollout succeeds at once.
type Simulator = forecast.Simulator

// DryRun is the result of a [Simulator].
type DryRun = forecast.DryRun

// Sync describes whether a stack matches Git.
type Sync = status.Sync

// Health describes how well a stack or service is running.
type Health = status.Health

// StackStatus is the current status of a stack.
type StackStatus = status.StackStatus

// ServiceStatus is the current status of a service.
type ServiceStatus = status.ServiceStatus

// ScaleStatus is the autoscaling status of a service.
type ScaleStatus = status.ScaleStatus

// TaskStatus is the current status of a task.
type TaskStatus = status.TaskStatus

// NetworkNotice describes services that work, but without a virtual IP or the routing mesh.
type NetworkNotice = status.NetworkNotice

// OverlayFault is a pair of live nodes whose tasks cannot reach each other.
type OverlayFault = status.OverlayFault

// Balancing is a request to turn virtual IPs, the routing mesh and Docker's DNS names on or off.
type Balancing = operate.Balancing
