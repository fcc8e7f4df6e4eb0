package api

import (
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the public names of package verdict, which has the rules.

type (
	// Severity ranks a [Concern].
	Severity = verdict.Severity
	// ConcernKind groups concerns by what they are about.
	ConcernKind = verdict.ConcernKind
	// Concern is one thing that is not as it should be. It disappears when its cause does.
	Concern = verdict.Concern
	// Notice is a concern that a feature reports.
	Notice = verdict.Notice
	// Ending is the final result of a stack's progress toward a revision. It is empty while that is in progress.
	Ending = verdict.Ending
	// Progress is how far a stack is on its way to a revision.
	Progress = verdict.Progress
	// Verdict is the result of a stack's newest change, together with what its clients get now.
	Verdict = verdict.Verdict
	// Deployment is an entry of a stack's history, as its consumers report it.
	Deployment = verdict.Deployment
)

// The severities, the kinds of concerns, and the endings.
const (
	SeverityCritical = verdict.SeverityCritical
	SeverityError    = verdict.SeverityError
	SeverityWarning  = verdict.SeverityWarning
	SeverityInfo     = verdict.SeverityInfo

	ConcernNode       = verdict.ConcernNode
	ConcernCluster    = verdict.ConcernCluster
	ConcernSource     = verdict.ConcernSource
	ConcernService    = verdict.ConcernService
	ConcernDeployment = verdict.ConcernDeployment
	ConcernRollback   = verdict.ConcernRollback
	ConcernDrift      = verdict.ConcernDrift
	ConcernFeature    = verdict.ConcernFeature

	EndDeployed   = verdict.EndDeployed
	EndRolledBack = verdict.EndRolledBack
	EndSuperseded = verdict.EndSuperseded
	EndAborted    = verdict.EndAborted
	EndStalled    = verdict.EndStalled
	EndBlocked    = verdict.EndBlocked
	EndFailed     = verdict.EndFailed
	EndSuspended  = verdict.EndSuspended
	EndPinned     = verdict.EndPinned
	EndRemoved    = verdict.EndRemoved
)

// Reasons of concerns. `gitopsctl explain` describes each.
const (
	ReasonNoLeader      = catalog.ClusterNoLeader
	ReasonStackMissing  = catalog.StackMissing
	ReasonNodeStuck     = catalog.NodeStuck
	ReasonDiskFull      = catalog.NodeDiskFull
	ReasonNodeNotJoined = catalog.NodeNotJoined
	ReasonSiteUnproven  = catalog.SiteUnproven
	// ReasonRoutePending either disappears or turns into a problem, so `sync --wait` waits for it.
	ReasonRoutePending  = catalog.RoutePending
	ReasonRestoreFailed = catalog.VolumeRestoreFailed
	// RuleUnused is the notice of files that no stack uses.
	RuleUnused = "layout-skipped"
	// RuleVariableUnset is the problem of a variable without a value.
	RuleVariableUnset = verdict.RuleVariableUnset
)

// Causes returns one described concern for each cause, most serious first. It omits those that follow from another
// one in the list, and raises the severity of that one to theirs.
func Causes(all []Concern) []Concern { return verdict.Causes(all) }

// WithoutAwaitedNodes omits the lost nodes that services only wait for, because their own concerns say more.
func WithoutAwaitedNodes(all []Concern) []Concern { return verdict.WithoutAwaitedNodes(all) }

// DeploymentsOf returns the deployments of a stack, newest first.
func DeploymentsOf(s state.Stack) []Deployment { return verdict.DeploymentsOf(s) }

// SplitAdvice divides a message into what happened and what to do about it. For that of a reason, use [SplitReason].
func SplitAdvice(message string) (cause, advice string) { return verdict.SplitAdvice(message) }

// SplitReason divides the message of a reason into what happened and what to do about it, with short commit IDs.
func SplitReason(why state.Reason) (cause, advice string) { return verdict.SplitReason(why) }

// ShortCommits replaces the revisions in a message, such as main@sha1:8d641cd1, with their commit IDs.
func ShortCommits(message string) string { return verdict.ShortCommits(message) }

// Location returns the file and line of a problem, or else its stack.
func Location(p manifest.Problem) string { return verdict.Location(p) }
