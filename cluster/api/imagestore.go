package api

import "time"

// The endpoints of images and disks. The answering node asks the others, so they work without a leader.
var (
	ListImages = newEndpoint[DiskQuery, []NodeImages]("GET /v1/images", RoleViewer, clusterScope,
		"List the images on each node")
	PruneImages = newEndpoint[PruneRequest, []NodeImages]("POST /v1/images/prune", RoleAdmin, clusterScope,
		"Remove the images that no service uses, and list them")
	GetDiskUsage = newEndpoint[DiskQuery, []NodeDisk]("GET /v1/disk", RoleViewer, clusterScope,
		"Show what takes disk space on each node")
)

// DiskQuery selects a node by name or ID, or all nodes if it is empty.
type DiskQuery struct {
	Node string `json:"node"`
}

// PruneRequest selects the images that [PruneImages] removes. Those with the status [ImageUnused] always go.
type PruneRequest struct {
	Node     string `json:"node,omitempty"`
	History  bool   `json:"history,omitempty"`  // also those of earlier revisions
	Imported bool   `json:"imported,omitempty"` // also those that cannot be fetched again
	DryRun   bool   `json:"dryRun,omitempty"`
}

// ImageStatus says why a node keeps an image.
type ImageStatus string

// The statuses of images.
const (
	ImageInUse   ImageStatus = "in use"  // by a container, or by a current, stable or waiting revision
	ImageHistory ImageStatus = "history" // by an earlier revision, which a rollback may need
	ImageNew     ImageStatus = "new"     // just fetched, probably for a task that is starting
	ImageUnused  ImageStatus = "unused"
)

// NodeImages lists images of one node, oldest first.
type NodeImages struct {
	Node   string      `json:"node"` // its name
	Error  string      `json:"error,omitempty"`
	Images []ImageInfo `json:"images"`
	// Size is the space in bytes that removing these images frees. A shared layer counts once.
	Size int64 `json:"size"`
	// Files is the space that pruning with History also frees, in copies of the files that earlier revisions mounted.
	Files int64 `json:"files,omitempty"`
	// BuildCaches is the size of the node's build caches. Pruning reports those that it clears.
	BuildCaches int64 `json:"buildCaches,omitempty"`
}

// ImageInfo is an image on a node.
type ImageInfo struct {
	Names    []string    `json:"names"`
	Digest   string      `json:"digest"`
	Size     int64       `json:"size"` // packed and unpacked bytes, including layers that others share
	Added    time.Time   `json:"added"`
	Status   ImageStatus `json:"status"`
	Imported bool        `json:"imported,omitempty"`
	Stacks   []string    `json:"stacks,omitempty"`
}

// NodeDisk describes the disk usage of one node.
type NodeDisk struct {
	Node  string    `json:"node"` // its name
	Error string    `json:"error,omitempty"`
	Uses  []DiskUse `json:"uses"`
}

// DiskUse is the space that one kind of data takes, in bytes.
type DiskUse struct {
	Kind string `json:"kind"` // images, containers, volumes, logs, builds, state, or host for a disk with host paths
	Path string `json:"path"`
	Used int64  `json:"used"`
	// Partial means that not everything could be measured, so Used is a lower bound.
	Partial bool `json:"partial,omitempty"`
	// Reclaimable is what pruning with History frees.
	Reclaimable int64 `json:"reclaimable,omitempty"`
	// Free and Size describe the file system.
	Free int64 `json:"free"`
	Size int64 `json:"size"`
}
