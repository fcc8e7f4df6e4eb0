package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/answers"
	"github.com/gitopsd/gitopsd/reconcile/builds"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/forecast"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/jobs"
	"github.com/gitopsd/gitopsd/reconcile/lease"
	"github.com/gitopsd/gitopsd/reconcile/migration"
	"github.com/gitopsd/gitopsd/reconcile/nodes"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/scaling"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// The values of [Action] and [Cause].
const (
	ActCreate     = plan.ActCreate
	ActReplace    = plan.ActReplace
	ActUpdate     = plan.ActUpdate
	ActStart      = plan.ActStart
	ActStop       = plan.ActStop
	ActRemove     = plan.ActRemove
	ActAccept     = plan.ActAccept
	ActBlock      = plan.ActBlock
	ActFail       = plan.ActFail
	ActWait       = plan.ActWait
	ActRollback   = plan.ActRollback
	ActFinish     = plan.ActFinish
	ActRefuse     = plan.ActRefuse
	ActGone       = plan.ActGone
	ActReturn     = plan.ActReturn
	ActStuck      = plan.ActStuck
	ActScale      = plan.ActScale
	CauseRevision = plan.CauseRevision
	CauseHeal     = plan.CauseHeal
	CausePrune    = plan.CausePrune
	CausePerson   = plan.CausePerson
)

// The values of [Relation] and [DataEffect], and the messages of a [DataNote].
const (
	RelationFirst    = accept.RelationFirst
	RelationSame     = accept.RelationSame
	RelationForward  = accept.RelationForward
	RelationRewind   = accept.RelationRewind
	RelationDiverged = accept.RelationDiverged
	RelationUnknown  = accept.RelationUnknown
	DataStartsEmpty  = accept.DataStartsEmpty
	DataLeftBehind   = accept.DataLeftBehind
	NoteReplacesData = accept.NoteReplacesData
	NoteLeftBehind   = accept.NoteLeftBehind
	NoteStartsEmpty  = sentence.StartsEmpty
)

// The values of [Sync] and [Health].
const (
	Synced      = status.Synced
	OutOfSync   = status.OutOfSync
	Blocked     = status.Blocked
	Failed      = status.Failed
	Healthy     = status.Healthy
	Suspended   = status.Suspended
	Progressing = status.Progressing
	Missing     = status.Missing
	Degraded    = status.Degraded
)

// The values of [Presence], [BuildPhase], [VolumeAction] and [CopyRole].
const (
	PresenceAlive     = nodes.PresenceAlive
	PresenceSuspected = nodes.PresenceSuspected
	PresenceGone      = nodes.PresenceGone
	PresenceLeft      = nodes.PresenceLeft
	PresenceUnheard   = nodes.PresenceUnheard
	BuildPending      = builds.BuildPending
	BuildRunning      = builds.BuildRunning
	BuildSucceeded    = builds.BuildSucceeded
	BuildFailed       = builds.BuildFailed
	VolumeBackup      = volumes.VolumeBackup
	VolumeRestore     = volumes.VolumeRestore
	VolumeMove        = volumes.VolumeMove
	VolumeFailover    = volumes.VolumeFailover
	VolumeDrain       = volumes.VolumeDrain
	VolumeRemove      = volumes.VolumeRemove
	VolumeForget      = volumes.VolumeForget
	VolumeChoose      = volumes.VolumeChoose
	VolumeAccept      = volumes.VolumeAccept
	CopySplit         = data.CopySplit
	CopyChosen        = data.CopyChosen
	CopyRejected      = data.CopyRejected
)

// Kinds of records, limits and fixed values.
const (
	NodeFaults      = nodes.NodeFaults
	LeftGrace       = nodes.LeftGrace
	LeaseTime       = lease.LeaseTime
	AnswerWatch     = answers.AnswerWatch
	Builds          = builds.Builds
	MaxWrittenFiles = volumes.MaxWrittenFiles
	Written         = volumes.Written
	StandbyCovers   = volumes.StandbyCovers
	UndoneJobs      = volumes.UndoneJobs
	StuckRuntime    = sentence.RuntimeDown
)

// Reason IDs. `gitopsctl explain` describes each.
const (
	ReasonFirst              = accept.ReasonFirst
	ReasonRewind             = accept.ReasonRewind
	ReasonUnsigned           = accept.ReasonUnsigned
	ReasonBudget             = accept.ReasonBudget
	ReasonChanges            = accept.ReasonChanges
	ReasonRenamed            = accept.ReasonRenamed
	ReasonBadPolicy          = accept.ReasonBadPolicy
	ReasonOwned              = accept.ReasonOwned
	ReasonVolume             = accept.ReasonVolume
	ReasonUpgrade            = accept.ReasonUpgrade
	ReasonGeneratedLost      = accept.ReasonGeneratedLost
	ReasonStartsEmpty        = accept.ReasonStartsEmpty
	ReasonDataHidden         = accept.ReasonDataHidden
	ReasonSecondWriter       = accept.ReasonSecondWriter
	ReasonSourceMissing      = accept.ReasonSourceMissing
	ReasonValueFailed        = accept.ReasonValueFailed
	ReasonPluginOptions      = accept.ReasonPluginOptions
	ReasonPortClosed         = answers.ReasonPortClosed
	ReasonPortUnused         = answers.ReasonPortUnused
	ReasonDown               = answers.ReasonDown
	ReasonErrorsRose         = answers.ReasonErrorsRose
	ReasonBuilding           = builds.ReasonBuilding
	ReasonBuildFailed        = builds.ReasonBuildFailed
	ReasonNoBuilder          = builds.ReasonNoBuilder
	ReasonBuildMissing       = builds.ReasonBuildMissing
	ReasonPruneWaiting       = change.ReasonPruneWaiting
	ReasonVolumesApart       = data.ReasonVolumesApart
	ReasonVolumeSplit        = data.ReasonVolumeSplit
	ReasonSnapshotAwaited    = deployment.ReasonSnapshotAwaited
	ReasonDowntime           = forecast.ReasonDowntime
	ReasonPortMoves          = forecast.ReasonPortMoves
	ReasonTick               = jobs.ReasonTick
	ReasonScheduled          = jobs.ReasonScheduled
	ReasonMissed             = jobs.ReasonMissed
	ReasonReplacedRun        = jobs.ReasonReplacedRun
	ReasonJobDeadline        = jobs.ReasonJobDeadline
	ReasonHistory            = jobs.ReasonHistory
	ReasonFenced             = lease.ReasonFenced
	ReasonImageMovedData     = migration.ReasonImageMovedData
	ReasonRuntime            = nodes.ReasonRuntime
	ReasonFirewall           = nodes.ReasonFirewall
	ReasonGone               = nodes.ReasonGone
	ReasonHeld               = nodes.ReasonHeld
	ReasonReturned           = nodes.ReasonReturned
	ReasonUnreached          = nodes.ReasonUnreached
	ReasonVolumeChosen       = operate.ReasonVolumeChosen
	ReasonRevision           = plan.ReasonRevision
	ReasonPruned             = plan.ReasonPruned
	ReasonRender             = plan.ReasonRender
	ReasonSuspended          = plan.ReasonSuspended
	ReasonPinned             = plan.ReasonPinned
	ReasonApproval           = plan.ReasonApproval
	ReasonWindow             = plan.ReasonWindow
	ReasonProgress           = plan.ReasonProgress
	ReasonDone               = plan.ReasonDone
	ReasonRolledBack         = plan.ReasonRolledBack
	ReasonRollingBack        = plan.ReasonRollingBack
	ReasonNoPlace            = plan.ReasonNoPlace
	ReasonNodeGone           = plan.ReasonNodeGone
	ReasonDisplaced          = plan.ReasonDisplaced
	ReasonRebalanced         = plan.ReasonRebalanced
	ReasonStopped            = plan.ReasonStopped
	ReasonJobFailed          = plan.ReasonJobFailed
	ReasonRouteErrors        = plan.ReasonRouteErrors
	ReasonPreempted          = plan.ReasonPreempted
	ReasonPolicy             = rollout.ReasonPolicy
	ReasonDependency         = rollout.ReasonDependency
	ReasonAutoscale          = scaling.ReasonAutoscale
	ReasonUnmeasured         = scaling.ReasonUnmeasured
	ReasonAsleep             = scaling.ReasonAsleep
	ReasonWoken              = scaling.ReasonWoken
	ReasonBalancingDisabled  = status.ReasonBalancingDisabled
	ReasonNoVIP              = status.ReasonNoVIP
	ReasonUnencrypted        = status.ReasonUnencrypted
	ReasonPortShared         = status.ReasonPortShared
	ReasonOverlayUnreachable = status.ReasonOverlayUnreachable
	ReasonOverlayRestored    = status.ReasonOverlayRestored
	ReasonJobUndone          = volumes.ReasonJobUndone
	ReasonFewServers         = volumes.ReasonFewServers
)

// The phases of an [Update].
const (
	UpdateUndone    = status.UpdateUndone
	UpdateMigrating = status.UpdateMigrating
	UpdateOpen      = status.UpdateOpen
	UpdateCrashed   = status.UpdateCrashed
)
