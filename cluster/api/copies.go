package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Actions and endpoints for the checkpoints and other copies that nodes keep.
var (
	// RecoverCopy puts the data of a copy in place, and sets aside what it replaces. The copy may be that of a removed
	// stack whose name another team has now, so it needs an admin.
	RecoverCopy = newAction("volume.recover-copy", RoleAdmin, clusterScope, validateCopyRef, KeepsDeployed)
	DiscardCopy = newAction("volume.discard-copy", RoleAdmin, clusterScope, validateCopyRef)

	ListCopies = newEndpoint[StackQuery, []DataCopy](
		"GET /v1/volumes/copies", RoleViewer, stackScope, "List checkpoints and data that was set aside")
	NodeCheckpoint = newEndpoint[CheckpointRequest, struct{}](
		"POST /v1/node/checkpoint", roleNode, clusterScope, "Copy a database before a new task of another node starts")
	NodeCheckpointObstacles = newEndpoint[VolumeSelection, map[string]string](
		"POST /v1/node/checkpoint-obstacles", roleNode, clusterScope, "Find the volumes that would get no checkpoint")
)

func validateCopyRef(op Operation, ref CopyRef) error {
	if ref.ID == "" {
		return Invalidf("%s needs the ID of a copy; see `gitopsctl volume copies`", op.Kind)
	}
	return nil
}

// DataCopy is an earlier state of a volume, or of a container's files, on one node.
type DataCopy struct {
	ID      string         `json:"id"` // shared by the copies of one deployment or operation
	Kind    state.CopyKind `json:"kind"`
	Stack   string         `json:"stack"`
	Data    string         `json:"data"` // the name of the volume or container
	Node    string         `json:"node"` // name
	Taken   time.Time      `json:"taken"`
	Expires time.Time      `json:"expires"`
	Bytes   int64          `json:"bytes"`
	Images  []string       `json:"images,omitempty"` // that last used the data
	Path    string         `json:"path,omitempty"`
	// Skipped says why a checkpoint lacks this data.
	Skipped string `json:"skipped,omitempty"`
	// Warnings name what else its restore loses: the writes of other stacks, or unlogged tables.
	Warnings []string `json:"warnings,omitempty"`
	// FileList is where its node lists the new and changed host files in replaced data, if there are any. Each name is
	// relative to Path, and ends with a NUL.
	FileList string `json:"fileList,omitempty"`
	// Returning is set while the files of a container wait for its restart. Problem says why they last failed to return.
	Returning bool   `json:"returning,omitempty"`
	Problem   string `json:"problem,omitempty"`
}
