package api

import "github.com/gitopsd/gitopsd/sync/manifest"

// The daemon's part of `gitopsctl eject`. The client talks to Docker and copies the data.
var (
	// GetDeparture describes a stack as it runs. It fails if the stack cannot leave from the answering node now.
	GetDeparture = newEndpoint[StackQuery, Departure]("GET /v1/eject", RoleAdmin, clusterScope,
		"Show what Docker Compose needs to take over a stack on this node")
	// ExportImage sends an image of the answering node as an archive for docker load.
	ExportImage = newSession[ImageExport]("POST /v1/eject/image", RoleAdmin, clusterScope, "Export an image of this node")
	// WriteValues writes the [DepartingValues] of a stack to a file that only root can read. It is served only on the
	// node's own socket, and is audited. The client deletes the file.
	WriteValues = newEndpoint[ValuesExport, ValuesFile]("POST /v1/eject/values", RoleAdmin, clusterScope,
		"Write the sealed values of a stack to a file on this node; only on the local socket")
	// RecordValuesExport adds a call of [WriteValues] for Operation.Stack to the audit trail.
	RecordValuesExport = newAction("eject.values", RoleAdmin, clusterScope, requireEjectedStack)
	// Eject records that Docker has the newer data of the stopped Operation.Stack. [Start] then needs Force.
	// Operation.Revision may be the [Departure.Hold] from before the copy, which must still be in place.
	Eject = newAction("eject", RoleAdmin, clusterScope, requireEjectedStack)
	// AbortEject is [Start] for what a failed ejection has stopped. That ran before, so policy has no say.
	AbortEject = newAction("eject.abort", RoleAdmin, clusterScope, requireEjectedStack, KeepsDeployed)
)

func requireEjectedStack(op Operation, _ struct{}) error {
	return op.require(op.Stack != "", "a stack")
}

// Departure is the response of [GetDeparture].
type Departure struct {
	Layout     Layout `json:"layout"` // of the versions that run, also after a rollback
	Source     string `json:"source"`
	SourcePath string `json:"sourcePath,omitempty"`
	Commit     string `json:"commit"`
	Version    string `json:"version"` // changes with the spec of any service
	// Running lists the services that no operator has stopped. HasStops is set if there are others.
	Running  []string               `json:"running,omitempty"`
	HasStops bool                   `json:"hasStops,omitempty"`
	Images   map[string]ImageExport `json:"images,omitempty"` // by Compose service, if it has ever had a container
	Data     []DepartingData        `json:"data,omitempty"`
	// Hold changes whenever an operator stops or starts the stack.
	Hold string `json:"hold,omitempty"`
	// Finished lists the services whose tasks have completed, and so should not be restarted.
	Finished []string `json:"finished,omitempty"`
	// Shared names, by other stack, a network or volume that it has in common with this one.
	Shared map[string]string `json:"shared,omitempty"`
	// Risks need the user's consent. Losses are what Compose does not do, each with what to do about it.
	Risks  []string `json:"risks,omitempty"`
	Losses []string `json:"losses,omitempty"`
}

// DepartingData is a directory or file that gitopsd keeps for a stack.
type DepartingData struct {
	Kind manifest.MountKind `json:"kind"`
	Name string             `json:"name"`
	Path string             `json:"path"`
}

// ImageExport is the request of [ExportImage].
type ImageExport struct {
	Stack    string `json:"stack"` // whose registry login fetches the layers that the node has only unpacked
	Image    string `json:"image"`
	Digest   string `json:"digest"`
	Platform string `json:"platform,omitempty"`
	Tag      string `json:"tag,omitempty"` // the image's name in the archive
}

// ValuesExport is the request of [WriteValues].
type ValuesExport struct {
	Stack string `json:"stack"`
	Actor string `json:"actor,omitempty"`
}

// ValuesFile is the response of [WriteValues].
type ValuesFile struct {
	Path string `json:"path"`
}

// DepartingValues is the content of a [ValuesFile]. No route returns it.
type DepartingValues struct {
	Variables manifest.SealedValues `json:"variables"`
	Secrets   map[string][]byte     `json:"secrets"` // the mounted ones, by name
}
