package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/accept"
	"github.com/gitopsd/gitopsd/reconcile/internal/answers"
	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/forecast"
	"github.com/gitopsd/gitopsd/reconcile/internal/jobs"
	"github.com/gitopsd/gitopsd/reconcile/internal/lease"
	"github.com/gitopsd/gitopsd/reconcile/internal/migration"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/operate"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/scaling"
	"github.com/gitopsd/gitopsd/reconcile/internal/status"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
)

const ActCreate = plan.ActCreate
const ActReplace = plan.ActReplace
const ActUpdate = plan.ActUpdate
const ActStart = plan.ActStart
const ActStop = plan.ActStop
const ActRemove = plan.ActRemove
const ActAccept = plan.ActAccept
const ActBlock = plan.ActBlock
const ActFail = plan.ActFail
const ActWait = plan.ActWait
const ActRollback = plan.ActRollback
const ActFinish = plan.ActFinish
const ActRefuse = plan.ActRefuse
const ActGone = plan.ActGone
const ActReturn = plan.ActReturn
const ActStuck = plan.ActStuck
const ActScale = plan.ActScale
const CauseRevision = plan.CauseRevision
const CauseHeal = plan.CauseHeal
const CausePrune = plan.CausePrune
const CausePerson = plan.CausePerson
const ReasonRevision = plan.ReasonRevision
const ReasonPruned = plan.ReasonPruned
const ReasonRender = plan.ReasonRender
const ReasonSuspended = plan.ReasonSuspended
const ReasonPinned = plan.ReasonPinned
const ReasonApproval = plan.ReasonApproval
const ReasonWindow = plan.ReasonWindow
const ReasonProgress = plan.ReasonProgress
const ReasonDone = plan.ReasonDone
const ReasonRolledBack = plan.ReasonRolledBack
const ReasonRollingBack = plan.ReasonRollingBack
const ReasonNoPlace = plan.ReasonNoPlace
const ReasonNodeGone = plan.ReasonNodeGone
const ReasonDisplaced = plan.ReasonDisplaced
const ReasonRebalanced = plan.ReasonRebalanced
const ReasonStopped = plan.ReasonStopped
const ReasonJobFailed = plan.ReasonJobFailed

const ReasonRouteErrors = plan.ReasonRouteErrors

const NodeFaults = nodes.NodeFaults
const ReasonRuntime = nodes.ReasonRuntime
const ReasonFirewall = nodes.ReasonFirewall
const PresenceAlive = nodes.PresenceAlive
const PresenceSuspected = nodes.PresenceSuspected
const PresenceGone = nodes.PresenceGone
const PresenceLeft = nodes.PresenceLeft
const PresenceUnheard = nodes.PresenceUnheard
const LeftGrace = nodes.LeftGrace
const ReasonGone = nodes.ReasonGone
const ReasonHeld = nodes.ReasonHeld
const ReasonReturned = nodes.ReasonReturned
const ReasonUnreached = nodes.ReasonUnreached
const LeaseTime = lease.LeaseTime
const ReasonFenced = lease.ReasonFenced

const ReasonPortClosed = answers.ReasonPortClosed
const ReasonPortUnused = answers.ReasonPortUnused
const ReasonDown = answers.ReasonDown
const AnswerWatch = answers.AnswerWatch
const ReasonErrorsRose = answers.ReasonErrorsRose

const ReasonSnapshotAwaited = deployment.ReasonSnapshotAwaited

const ReasonBuilding = builds.ReasonBuilding
const ReasonBuildFailed = builds.ReasonBuildFailed
const ReasonNoBuilder = builds.ReasonNoBuilder
const ReasonBuildMissing = builds.ReasonBuildMissing
const BuildPending = builds.BuildPending
const BuildRunning = builds.BuildRunning
const BuildSucceeded = builds.BuildSucceeded
const BuildFailed = builds.BuildFailed
const Builds = builds.Builds
const ReasonImageMovedData = migration.ReasonImageMovedData
const VolumeBackup = volumes.VolumeBackup
const VolumeRestore = volumes.VolumeRestore
const VolumeMove = volumes.VolumeMove
const VolumeFailover = volumes.VolumeFailover
const VolumeDrain = volumes.VolumeDrain
const VolumeRemove = volumes.VolumeRemove
const VolumeForget = volumes.VolumeForget
const VolumeChoose = volumes.VolumeChoose
const VolumeAccept = volumes.VolumeAccept
const MaxWrittenFiles = volumes.MaxWrittenFiles
const Written = volumes.Written
const StandbyCovers = volumes.StandbyCovers
const UndoneJobs = volumes.UndoneJobs
const ReasonJobUndone = volumes.ReasonJobUndone
const ReasonFewServers = volumes.ReasonFewServers

const ReasonTick = jobs.ReasonTick
const ReasonScheduled = jobs.ReasonScheduled
const ReasonMissed = jobs.ReasonMissed
const ReasonReplacedRun = jobs.ReasonReplacedRun
const ReasonJobDeadline = jobs.ReasonJobDeadline
const ReasonHistory = jobs.ReasonHistory

const ReasonPreempted = plan.ReasonPreempted

// ReasonPruneWaiting is given while the removal of a stack waits for its possible new name to deploy.
const ReasonPruneWaiting = change.ReasonPruneWaiting

// Reasons that acceptance gives.
const (
	ReasonPolicy = rollout.ReasonPolicy
)

// Reasons why local data keeps a task from being placed.
const (
	ReasonVolumesApart = data.ReasonVolumesApart
	ReasonVolumeSplit  = data.ReasonVolumeSplit
)

// The roles of a copy. The only copy of a volume, and the copies of a global service, have none.
const (
	CopySplit    = data.CopySplit    // no copy has been chosen
	CopyChosen   = data.CopyChosen   // the real one
	CopyRejected = data.CopyRejected // another one was chosen
)

// Reasons that Decide gives.
const (
	ReasonDependency = rollout.ReasonDependency
)

const RelationFirst = accept.RelationFirst
const RelationSame = accept.RelationSame
const RelationForward = accept.RelationForward
const RelationRewind = accept.RelationRewind
const RelationDiverged = accept.RelationDiverged
const RelationUnknown = accept.RelationUnknown
const ReasonFirst = accept.ReasonFirst
const ReasonRewind = accept.ReasonRewind
const ReasonUnsigned = accept.ReasonUnsigned
const ReasonBudget = accept.ReasonBudget
const ReasonChanges = accept.ReasonChanges
const ReasonRenamed = accept.ReasonRenamed
const ReasonBadPolicy = accept.ReasonBadPolicy
const ReasonOwned = accept.ReasonOwned
const ReasonVolume = accept.ReasonVolume
const ReasonUpgrade = accept.ReasonUpgrade
const ReasonGeneratedLost = accept.ReasonGeneratedLost
const ReasonStartsEmpty = accept.ReasonStartsEmpty
const ReasonDataHidden = accept.ReasonDataHidden
const ReasonSecondWriter = accept.ReasonSecondWriter
const ReasonSourceMissing = accept.ReasonSourceMissing
const ReasonValueFailed = accept.ReasonValueFailed
const DataStartsEmpty = accept.DataStartsEmpty
const DataLeftBehind = accept.DataLeftBehind
const NoteReplacesData = accept.NoteReplacesData
const NoteLeftBehind = accept.NoteLeftBehind
const ReasonPluginOptions = accept.ReasonPluginOptions
const ReasonDowntime = forecast.ReasonDowntime
const ReasonPortMoves = forecast.ReasonPortMoves

const Synced = status.Synced
const OutOfSync = status.OutOfSync
const Blocked = status.Blocked
const Failed = status.Failed
const Healthy = status.Healthy
const Suspended = status.Suspended
const Progressing = status.Progressing
const Missing = status.Missing
const Degraded = status.Degraded
const ReasonBalancingDisabled = status.ReasonBalancingDisabled
const ReasonNoVIP = status.ReasonNoVIP
const ReasonUnencrypted = status.ReasonUnencrypted
const ReasonPortShared = status.ReasonPortShared
const ReasonOverlayUnreachable = status.ReasonOverlayUnreachable
const ReasonOverlayRestored = status.ReasonOverlayRestored
const ReasonVolumeChosen = operate.ReasonVolumeChosen
const ReasonAutoscale = scaling.ReasonAutoscale
const ReasonUnmeasured = scaling.ReasonUnmeasured
const ReasonAsleep = scaling.ReasonAsleep
const ReasonWoken = scaling.ReasonWoken
