package volumes

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has what the planners take from the API, and return to it. Package api has an alias for each type.

// CopyRef selects the copies with an ID.
type CopyRef struct {
	ID   string `json:"id"`
	Data string `json:"data,omitempty"` // the name of a volume or container; empty means all
	// Partial lets `volume recover` restore a checkpoint that lacks its database or a deleted part.
	Partial bool `json:"partial,omitempty"`
}

// CheckpointRequest announces a task with a new image.
type CheckpointRequest struct {
	Task  string `json:"task"`
	Index uint64 `json:"index"` // of the log, as the caller sees it
	// Previous names the images that ran before the task. IsInterim is set if they were not deployed successfully.
	Previous  string `json:"previous"`
	IsInterim bool   `json:"interim,omitempty"`
	IsFinal   bool   `json:"final,omitempty"` // the task starts now
}

// NoteOlderImage is part of the only note about checkpoints that does not hold for every update of a service.
const NoteOlderImage = " returns to an older image"

// StandbyRef selects a standby.
type StandbyRef struct {
	ID string `json:"id"`
	// Taken is the time of the copy that the caller accepts for a failover. An older one is refused.
	Taken time.Time `json:"taken,omitzero"`
	// UndoRestore accepts a copy from before the last restore of the data.
	UndoRestore bool `json:"undoRestore,omitempty"`
	// Switch asks for a last pass after the tasks have stopped. If that fails, the service stays where it is.
	Switch bool `json:"switch,omitempty"`
}

// SnapshotSelection assigns snapshots to volumes.
type SnapshotSelection struct {
	Items []SnapshotUse `json:"items"`
	// Repository overrides the backup policy. Only an import and the recovery of a lost node accept it.
	Repository string `json:"repository,omitempty"`
	// Existing decides what such a recovery does with a host path that has files. By default, it keeps them, and fails
	// if they look stale or incomplete.
	Existing ExistingFiles `json:"existing,omitempty"`
}

// ExistingFiles is a value of [SnapshotSelection.Existing].
type ExistingFiles string

// The choices for existing files.
const (
	KeepExisting    ExistingFiles = "keep"
	ReplaceExisting ExistingFiles = "replace"
)

// PathSelection selects one file or directory of a snapshot.
type PathSelection struct {
	SnapshotSelection
	Path string `json:"path"` // on the host, or in a container
}

// Rehearsal holds the options of a rehearsed restore.
type Rehearsal struct {
	SnapshotSelection
	// Command must succeed on the restored data. It replaces the command of the backup policy.
	Command []string `json:"command,omitempty"`
}

// SnapshotUse is a snapshot for some of the volumes of one service.
type SnapshotUse struct {
	Snapshot string   `json:"snapshot"`
	Service  string   `json:"service"`
	Volumes  []string `json:"volumes"` // keys
}

// OperationID returns the prefix of the IDs of the volume operations that a request starts.
func OperationID(request string) string {
	return manifest.Hash(strings.TrimRight(request, "+"))[:12]
}

// OnlyDatabases ends the description of a checkpoint whose listed files have changed.
const OnlyDatabases = "so only the databases in it can be restored"

// NeedsPartial reports whether a restore is certain to lack data. Listed files may be back, so their node looks again.
func NeedsPartial(lacks []string) bool {
	return slices.ContainsFunc(lacks, func(lack string) bool { return !strings.HasSuffix(lack, OnlyDatabases) })
}

// DataRollback describes a rollback with data.
type DataRollback struct {
	// Backup is the operation that took the snapshots. Pass it to RollBackWithData to confirm.
	Backup    string            `json:"backup"`
	Revision  manifest.Revision `json:"revision"`
	Time      time.Time         `json:"time"` // later writes are discarded
	Volumes   []string          `json:"volumes"`
	Untouched []string          `json:"untouched,omitempty"` // the stack's other volumes
	// Lacks describes the databases and the deleted parts of a checkpoint that are not restored.
	Lacks []string `json:"lacks,omitempty"`
	// Warnings name what else is lost: the writes of other stacks, or unlogged tables.
	Warnings []string `json:"warnings,omitempty"`
	// Alternative says whether the stack is up, and how to keep all writes.
	Alternative string `json:"alternative,omitempty"`
	// From is the revision to which another rollback with data can return, if there is one.
	From manifest.Revision `json:"from,omitzero"`
	// Name and FromName select Revision and From in a rollback. After a refresh, they are releases instead of commits.
	Name     string `json:"name,omitempty"`
	FromName string `json:"fromName,omitempty"`
}
