package api

import (
	"os"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The daemon's part of `gitopsctl adopt`. The client talks to Docker and copies the data.
var (
	// GetLayout describes where the answering node keeps a stack's data.
	GetLayout = newEndpoint[StackQuery, Layout]("GET /v1/layout", RoleAdmin, clusterScope,
		"Show where this node keeps the data of a stack")
	// ImportImages loads an archive of docker save on the answering node.
	ImportImages = newSession[struct{}]("POST /v1/images", RoleAdmin, clusterScope, "Import images on this node")
	// ImportDigest pulls an image that Docker cannot export, and stores it as if it were imported. Its output is an
	// [ImageDefaults] in JSON.
	ImportDigest = newSession[DigestImport]("POST /v1/images/pull", RoleAdmin, clusterScope,
		"Import an image on this node from its registry, by digest")
	// MarkPulled lets a refresh ask the registry for an imported image.
	MarkPulled = newEndpoint[PulledImage, struct{}]("POST /v1/images/pulled", RoleAdmin, clusterScope,
		"Record that an image which was imported on this node came from its registry")
	// CheckHostPaths returns the rules of policy that would deny a service some writable host paths.
	CheckHostPaths = newEndpoint[HostPathsQuery, []string]("POST /v1/policy/host-paths", RoleAdmin, clusterScope,
		"Check whether a service may write to some host paths")
	// Adopt records that Operation.Node has data for the stopped Operation.Stack, and starts the stack.
	Adopt = newAction("adopt", RoleAdmin, clusterScope, func(op Operation, _ AdoptedData) error {
		return op.require(op.Stack != "" && op.Node != "", "a stack and a node")
	})
	// ReleaseSubnets frees the fixed subnets of the stopped Operation.Stack on Operation.Node, for a return to Docker.
	ReleaseSubnets = newAction("adopt.release", RoleAdmin, clusterScope, func(op Operation, _ struct{}) error {
		return op.require(op.Stack != "" && op.Node != "", "a stack and a node")
	})
)

// PulledImage is the request of [MarkPulled].
type PulledImage struct {
	Image string `json:"image"`
}

// HostPathsQuery is the request of [CheckHostPaths].
type HostPathsQuery struct {
	Source  string `json:"source"`
	Stack   string `json:"stack"`
	Service string `json:"service"`
	// Paths are the absolute names of one directory or file, such as a link and its target.
	Paths []string `json:"paths"`
}

// DigestImport is the request of [ImportDigest].
type DigestImport struct {
	Stack    string `json:"stack"` // whose registry login is used
	Image    string `json:"image"` // the repository to pull from, with the tag to store the image under
	Digest   string `json:"digest"`
	Platform string `json:"platform,omitempty"`
}

// ImageDefaults is what a container inherits from its image.
type ImageDefaults struct {
	User       string   `json:"user,omitempty"`
	WorkingDir string   `json:"workingDir,omitempty"`
	Entrypoint []string `json:"entrypoint,omitempty"`
	Cmd        []string `json:"cmd,omitempty"`
	Env        []string `json:"env,omitempty"`
}

// AdoptedData is the payload of [Adopt].
type AdoptedData struct {
	Volumes []state.Volume `json:"volumes,omitempty"`
	// Hostnames are kept by the tasks that continue containers with data.
	Hostnames []AdoptedHostname `json:"hostnames,omitempty"`
}

// AdoptedHostname is the host name of one replica.
type AdoptedHostname struct {
	Service string `json:"service"`
	Slot    int    `json:"slot"`
	Name    string `json:"name"`
}

// Layout is the response of [GetLayout].
type Layout struct {
	Node     string `json:"node"`
	Boot     string `json:"boot"` // the kernel's boot ID, which identifies the machine
	DataRoot string `json:"dataRoot"`
	NodeName string `json:"nodeName,omitempty"`
	// Stacks has all stacks, if the query names none.
	Stacks []StackLocation `json:"stacks,omitempty"`
	// HostPaths are the paths that other stacks mount on this node.
	HostPaths []string `json:"hostPaths,omitempty"`
	// Elsewhere names the stack's volumes that are on other nodes.
	Elsewhere []string `json:"elsewhere,omitempty"`
	// Written lists the mounted repository paths that the stack has written to. This node keeps them in WrittenDir.
	Written    []WrittenMount `json:"written,omitempty"`
	WrittenDir string         `json:"writtenDir,omitempty"`
	// Layers has what the stack's containers on this node have written outside their mounts.
	Layers []LayerLayout `json:"layers,omitempty"`
	// IsEjected reports whether Docker has taken over the stack, so that its data here is stale.
	IsEjected bool `json:"ejected,omitempty"`
	// CarriesFiles is always set. Without it, gitopsctl 0.12.0 copies no ignored files into repository mounts.
	CarriesFiles bool `json:"carriesFiles,omitempty"`
	// Current reports whether the stack has applied its newest revision. The rest is empty otherwise.
	Current    bool                       `json:"current"`
	DependsOn  []string                   `json:"dependsOn,omitempty"`
	Containers map[string]ContainerLayout `json:"containers,omitempty"` // by Compose service
	// KeepsHostnames is always set: the node accepts [AdoptedData.Hostnames].
	KeepsHostnames bool `json:"keepsHostnames,omitempty"`
	// Networks has the stack's networks by name, each with the subnet that a new task would get.
	Networks map[string]manifest.Network `json:"networks,omitempty"`
}

// IsThisMachine reports whether the calling program runs on the node of the layout.
func (l Layout) IsThisMachine() bool {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return err == nil && strings.TrimSpace(string(boot)) == l.Boot
}

// WrittenMount is a node's copy of a mounted repository path.
type WrittenMount struct {
	Source string `json:"source"` // relative to the stack's directory
	Path   string `json:"path"`
	Node   string `json:"node,omitempty"` // its name, unless it is the node of the [Layout]
}

// Location returns the path, with the node if that is another one.
func (w WrittenMount) Location() string {
	if w.Node == "" {
		return w.Path
	}
	return w.Path + " on node " + w.Node
}

// ContainerLayout describes one container of a [Layout].
type ContainerLayout struct {
	Service string                 `json:"service"`
	Image   string                 `json:"image,omitempty"`  // empty if it is built
	Mounts  map[string]MountLayout `json:"mounts,omitempty"` // by target, without anonymous volumes
	// Platform is that of the image, if the service names one.
	Platform string `json:"platform,omitempty"`
	// EnvHashes has the hash of each environment value that is neither sealed nor a template.
	EnvHashes map[string]string `json:"envHashes,omitempty"`
	Process   *ProcessLayout    `json:"process,omitempty"`
}

// LayerLayout locates the writable layer of a container.
type LayerLayout struct {
	Container string    `json:"container"` // STACK/NAME
	Dir       string    `json:"dir"`
	Created   time.Time `json:"created,omitzero"`
	Started   time.Time `json:"started,omitzero"` // the last time; zero if the container is gone
}

// ProcessLayout describes what a container gets besides its image and mounts. Each argument and
// environment value is a pattern: its hash, its text if that has sealed placeholders, or empty for a template.
type ProcessLayout struct {
	Entrypoint *[]string             `json:"entrypoint,omitempty"` // nil for that of the image
	Command    *[]string             `json:"command,omitempty"`
	Env        map[string]string     `json:"env,omitempty"`
	User       string                `json:"user,omitempty"`
	WorkingDir string                `json:"workingDir,omitempty"`
	Ports      []manifest.Port       `json:"ports,omitempty"`
	Networks   []manifest.Attachment `json:"networks,omitempty"`
}

// MountLayout describes one mount. Without Path, Volume, Committed and Secret, there is no data to move.
type MountLayout struct {
	Path      string        `json:"path,omitempty"`      // of the data on this node
	Volume    *state.Volume `json:"volume,omitempty"`    // the record that pins tasks to the data
	Committed string        `json:"committed,omitempty"` // path of the repository's version on this node
	Secret    string        `json:"secret,omitempty"`    // name of a secret that has no value yet
	Checkout  string        `json:"checkout,omitempty"`  // the [WrittenMount.Source] of a repository mount that can be written
	ReadOnly  bool          `json:"readOnly,omitempty"`
}
