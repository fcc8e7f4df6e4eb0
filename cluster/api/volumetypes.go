package api

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file has the public names of the types that the planners of volumes store, take or return.

type (
	// Repository is a restic repository that stacks can name in their backup policies.
	Repository = volumes.Repository
	// BackupResult describes the last successful backup, and any failure since.
	BackupResult = volumes.BackupResult
	// Snapshot is a restic snapshot that gitopsd took.
	Snapshot = volumes.Snapshot
	// SnapshotSelection assigns snapshots to volumes.
	SnapshotSelection = volumes.SnapshotSelection
	// SnapshotUse is a snapshot for some of the volumes of one [VolumeBackup].
	SnapshotUse = volumes.SnapshotUse
	// ExistingFiles decides what [RecoverVolumes] does with a host path that has files.
	ExistingFiles = volumes.ExistingFiles
	// PathSelection holds the options of [RestorePath].
	PathSelection = volumes.PathSelection
	// Rehearsal holds the options of [RehearseRestore].
	Rehearsal = volumes.Rehearsal
	// DataRollback describes a rollback with data.
	DataRollback = volumes.DataRollback
	// CopyRef selects the copies with an ID.
	CopyRef = volumes.CopyRef
	// CheckpointRequest announces a task with a new image.
	CheckpointRequest = volumes.CheckpointRequest
	// StandbyRef selects a standby.
	StandbyRef = volumes.StandbyRef
)

// The choices for existing files.
const (
	KeepExisting    = volumes.KeepExisting
	ReplaceExisting = volumes.ReplaceExisting
)

// NoteOlderImage is part of the only note among [Preview.Checkpoints] that does not hold for every update of a service.
const NoteOlderImage = volumes.NoteOlderImage

// SnapshotVolumeName identifies a volume in a snapshot, independently of its stack and node.
func SnapshotVolumeName(vol state.Volume) string { return volumes.SnapshotVolumeName(vol) }

// VolumeOperationID returns the prefix of the IDs of the volume operations that a request starts.
func VolumeOperationID(request string) string { return volumes.OperationID(request) }
