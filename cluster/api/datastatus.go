package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Endpoints for what is on the nodes' disks.
var (
	ListDataStatus = newEndpoint[StackQuery, []DataStatus](
		"GET /v1/volumes/status", RoleViewer, stackScope, "List all data with its size and its last good backup")
	// NodeMountFindings reports for each change whether it leaves files behind, and where.
	NodeMountFindings = newEndpoint[MountChanges, []data.MountFinding](
		"POST /v1/node/mount-findings", roleNode, clusterScope, "Compare the files of changed mounts")
	// NodeHostPaths reports what a node has at host paths, and whether it has devices and IP addresses.
	NodeHostPaths = newEndpoint[HostPaths, map[string]state.Finding](
		"POST /v1/node/host-paths", roleNode, clusterScope, "Check which host paths have files")
)

// DataState says whether a piece of data could be restored.
type DataState string

// The states of data.
const (
	DataSaved    DataState = "saved"    // the last backup succeeded
	DataAtRisk   DataState = "at-risk"  // the data is missing, or its backup failed, is overdue or may not restore
	DataUnsaved  DataState = "unsaved"  // it has no backup, and nothing says that it needs none
	DataExcluded DataState = "excluded" // it is left out on purpose
)

// DataStatus is a volume, data directory, host path or shared storage with the state of its backup.
type DataStatus struct {
	Key   string             `json:"key,omitempty"` // empty for shared storage and read-only host paths
	Name  string             `json:"name"`
	Kind  manifest.MountKind `json:"kind"`
	Stack string             `json:"stack"`
	Node  string             `json:"node,omitempty"` // name
	// Bytes is the disk space without LeftOut, if it is known. With Partial, it is a lower bound.
	Bytes   *int64 `json:"bytes,omitempty"`
	Partial bool   `json:"partial,omitempty"`
	// LeftOut lists the paths in the data that its backup skips.
	LeftOut    []string  `json:"leftOut,omitempty"`
	State      DataState `json:"state"`
	Detail     string    `json:"detail,omitempty"` // why the state is not DataSaved
	LastBackup time.Time `json:"lastBackup,omitzero"`
}

// MountChanges is the input of [NodeMountFindings].
type MountChanges struct {
	Source  string             `json:"source"`
	Changes []data.MountChange `json:"changes"`
}

// HostPaths is the input of [NodeHostPaths].
type HostPaths struct {
	Names []string `json:"names"` // paths and IP addresses
}
