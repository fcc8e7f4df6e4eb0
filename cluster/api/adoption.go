package api

import "github.com/gitopsd/gitopsd/reconcile/state"

// The daemon's part of `gitopsctl adopt`. The client talks to Docker and copies the data.
var (
	// GetLayout describes where the answering node keeps a stack's data.
	GetLayout = newEndpoint[StackQuery, Layout]("GET /v1/layout", RoleAdmin, clusterScope,
		"Show where this node keeps the data of a stack")
	// ImportImages loads an archive of docker save on the answering node.
	ImportImages = newSession[struct{}]("POST /v1/images", RoleAdmin, clusterScope, "Import images on this node")
	// Adopt records that Operation.Node has data for the stopped Operation.Stack, and starts the stack.
	Adopt = newAction("adopt", RoleAdmin, clusterScope, func(op Operation, _ AdoptedData) error {
		return op.require(op.Stack != "" && op.Node != "", "a stack and a node")
	})
)

// AdoptedData is the payload of [Adopt].
type AdoptedData struct {
	Volumes []state.Volume `json:"volumes,omitempty"`
}

// Layout is the response of [GetLayout].
type Layout struct {
	Node     string `json:"node"`
	Boot     string `json:"boot"` // the kernel's boot ID, which identifies the machine
	DataRoot string `json:"dataRoot"`
	// Current reports whether the stack has applied its newest revision. The rest is empty otherwise.
	Current    bool                       `json:"current"`
	DependsOn  []string                   `json:"dependsOn,omitempty"`
	Containers map[string]ContainerLayout `json:"containers,omitempty"` // by Compose service
}

// ContainerLayout describes one container of a [Layout].
type ContainerLayout struct {
	Service string                 `json:"service"`
	Image   string                 `json:"image,omitempty"`  // empty if it is built
	Mounts  map[string]MountLayout `json:"mounts,omitempty"` // by target, without anonymous volumes
	// EnvHashes has the hash of each environment value that is neither sealed nor a template.
	EnvHashes map[string]string `json:"envHashes,omitempty"`
}

// MountLayout describes one mount. If all fields are empty, there is no data to move.
type MountLayout struct {
	Path      string        `json:"path,omitempty"`      // of the data on this node
	Volume    *state.Volume `json:"volume,omitempty"`    // the record that pins tasks to the data
	Committed string        `json:"committed,omitempty"` // path of the repository's version on this node
	Secret    string        `json:"secret,omitempty"`    // name of a secret that has no value yet
}
