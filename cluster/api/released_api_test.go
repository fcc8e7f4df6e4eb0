package api_test

import (
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func is[T any](T) {}

func isComparable[T comparable]() {}

// These released types are aliases of internal ones, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	is[api.Severity]("")
	is[func(api.Severity) bool](new(api.Severity).AtLeast)

	is[api.ConcernKind]("")

	is[api.Ending]("")

	is[api.ConcernKind](new(api.Concern).Kind)
	is[string](new(api.Concern).Subject)
	is[string](new(api.Concern).Reason)
	is[api.Severity](new(api.Concern).Severity)
	is[string](new(api.Concern).Message)
	is[string](new(api.Concern).Action)
	is[time.Time](new(api.Concern).Since)
	is[string](new(api.Concern).Stack)
	is[string](new(api.Concern).Source)
	is[string](new(api.Concern).Node)
	is[string](new(api.Concern).Task)
	is[string](new(api.Concern).Volume)
	is[string](new(api.Concern).Title)
	is[string](new(api.Concern).Cause)
	is[[]string](new(api.Concern).Findings)
	is[string](new(api.Concern).Hint)
	is[string](new(api.Concern).Next)
	is[string](new(api.Concern).CausedBy)
	is[[]string](new(api.Concern).Affects)
	is[bool](new(api.Concern).Inherited)
	is[func() string](new(api.Concern).Sentence)
	is[func() state.Reason](new(api.Concern).AsReason)
	is[func() bool](new(api.Concern).IsWaiting)
	is[func() bool](new(api.Concern).MayLackDependency)
	is[func() bool](new(api.Concern).IsCrash)
	is[func() bool](new(api.Concern).IsOutage)
	is[func() api.Concern](new(api.Concern).Described)

	is[string](new(api.Progress).Stack)
	is[manifest.Revision](new(api.Progress).Revision)
	is[api.Ending](new(api.Progress).End)
	is[manifest.Revision](new(api.Progress).To)
	is[state.Reason](new(api.Progress).Reason)
	is[int](new(api.Progress).Services)
	is[int](new(api.Progress).Desired)
	is[int](new(api.Progress).Updated)
	is[int](new(api.Progress).Ready)
	is[string](new(api.Progress).Change)
	is[string](new(api.Progress).StillNew)
	is[string](new(api.Progress).Next)
	is[bool](new(api.Progress).IsWatched)
	is[func() api.Concern](new(api.Progress).Explained)
	is[func() bool](new(api.Progress).IsHeld)
	isComparable[api.Progress]()

	is[api.Progress](new(api.Verdict).Progress)
	is[api.Ending](new(api.Verdict).Applied)
	is[*api.Concern](new(api.Verdict).Failure)
	is[bool](new(api.Verdict).IsConfirming)
	is[bool](new(api.Verdict).IsSettled)
	is[func() bool](new(api.Verdict).Works)
	is[func(status.StackStatus, status.ServiceStatus) (api.Ending, state.Reason)](new(api.Verdict).OfService)
	isComparable[api.Verdict]()

	is[string](new(api.Notice).Stack)
	is[state.Reason](new(api.Notice).Reason)
	is[string](new(api.Notice).Service)
	is[string](new(api.Notice).Node)
	is[string](new(api.Notice).Volume)
	is[api.Severity](new(api.Notice).Severity)
	is[string](new(api.Notice).Action)
	is[time.Time](new(api.Notice).Since)
	is[string](new(api.Notice).Users)
	isComparable[api.Notice]()

	is[state.Outcome](new(api.Deployment).Outcome)
	is[api.Progress](new(api.Deployment).Progress)
	isComparable[api.Deployment]()
}

// The same holds for the types that the planners of volumes use.
func _() {
	is[api.ExistingFiles]("")

	is[string](new(api.Repository).Name)
	is[string](new(api.Repository).URL)
	is[[]string](new(api.Repository).Stacks)
	is[string](new(api.Repository).StateRecipient)
	is[func(string) bool](api.Repository{}.Allows)

	is[time.Time](new(api.BackupResult).LastSuccess)
	is[string](new(api.BackupResult).Snapshot)
	is[int64](new(api.BackupResult).Bytes)
	is[string](new(api.BackupResult).Error)
	is[bool](new(api.BackupResult).IsUnreachable)
	is[string](new(api.BackupResult).Suspect)
	is[string](new(api.BackupResult).RetentionError)
	is[time.Time](new(api.BackupResult).LastVerified)
	is[string](new(api.BackupResult).VerifyError)
	is[bool](new(api.BackupResult).VerifiedByCommand)
	isComparable[api.BackupResult]()

	is[string](new(api.Snapshot).ID)
	is[string](new(api.Snapshot).Repository)
	is[time.Time](new(api.Snapshot).Time)
	is[int64](new(api.Snapshot).Bytes)
	is[string](new(api.Snapshot).Cluster)
	is[string](new(api.Snapshot).Node)
	is[string](new(api.Snapshot).NodeID)
	is[string](new(api.Snapshot).Source)
	is[string](new(api.Snapshot).Stack)
	is[string](new(api.Snapshot).Service)
	is[string](new(api.Snapshot).Replica)
	is[string](new(api.Snapshot).Operation)
	is[string](new(api.Snapshot).Trigger)
	is[manifest.Consistency](new(api.Snapshot).Consistency)
	is[manifest.Revision](new(api.Snapshot).Revision)
	is[map[string]string](new(api.Snapshot).Images)
	is[map[string]string](new(api.Snapshot).Volumes)
	is[map[string]int64](new(api.Snapshot).DiskBytes)
	is[map[string][]string](new(api.Snapshot).LeftOut)
	is[string](new(api.Snapshot).Suspect)
	is[bool](new(api.Snapshot).Foreign)
	is[func(state.Volume) bool](api.Snapshot{}.Has)
	is[func(state.Volume) string](api.Snapshot{}.NameOf)

	is[string](new(api.CopyRef).ID)
	is[string](new(api.CopyRef).Data)
	is[bool](new(api.CopyRef).Partial)
	isComparable[api.CopyRef]()

	is[string](new(api.CheckpointRequest).Task)
	is[uint64](new(api.CheckpointRequest).Index)
	is[string](new(api.CheckpointRequest).Previous)
	is[bool](new(api.CheckpointRequest).IsInterim)
	is[bool](new(api.CheckpointRequest).IsFinal)
	isComparable[api.CheckpointRequest]()

	is[string](new(api.StandbyRef).ID)
	is[time.Time](new(api.StandbyRef).Taken)
	is[bool](new(api.StandbyRef).UndoRestore)
	is[bool](new(api.StandbyRef).Switch)
	isComparable[api.StandbyRef]()

	is[[]api.SnapshotUse](new(api.SnapshotSelection).Items)
	is[string](new(api.SnapshotSelection).Repository)
	is[api.ExistingFiles](new(api.SnapshotSelection).Existing)

	is[api.SnapshotSelection](new(api.PathSelection).SnapshotSelection)
	is[string](new(api.PathSelection).Path)

	is[api.SnapshotSelection](new(api.Rehearsal).SnapshotSelection)
	is[[]string](new(api.Rehearsal).Command)

	is[string](new(api.SnapshotUse).Snapshot)
	is[string](new(api.SnapshotUse).Service)
	is[[]string](new(api.SnapshotUse).Volumes)

	is[string](new(api.DataRollback).Backup)
	is[manifest.Revision](new(api.DataRollback).Revision)
	is[time.Time](new(api.DataRollback).Time)
	is[[]string](new(api.DataRollback).Volumes)
	is[[]string](new(api.DataRollback).Untouched)
	is[[]string](new(api.DataRollback).Lacks)
	is[[]string](new(api.DataRollback).Warnings)
	is[string](new(api.DataRollback).Alternative)
	is[manifest.Revision](new(api.DataRollback).From)
	is[string](new(api.DataRollback).Name)
	is[string](new(api.DataRollback).FromName)
}
