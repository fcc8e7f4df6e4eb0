package manifest

import (
	"maps"
	"slices"
	"time"
)

// BuildRegistry starts the names of built images. It never resolves, so they cannot be pulled.
const BuildRegistry = "gitopsd.invalid"

// RuleEnvAbsent is the rule of a build context or mount in which Compose would have shown a stored env file.
const RuleEnvAbsent = "env-file-absent"

// DefaultBuildTimeout limits a build that sets no timeout.
const DefaultBuildTimeout = Duration(30 * time.Minute)

// Build is one run of a Dockerfile.
type Build struct {
	// Service names a build whose result is an additional context of a later one.
	Service string `json:"service,omitempty"`
	// Tag is the image: that stands beside build:, if there is one.
	Tag string `json:"tag,omitempty"`
	// IsFallback is set if the image is built only because Tag could not be pulled.
	IsFallback bool `json:"fallback,omitzero" since:"7"`
	// Rebuild identifies the refresh that has the same inputs built on newer base images. It does not come from Git, and
	// only the first build of a container has it.
	Rebuild string `json:"rebuild,omitempty" since:"14"`

	Context    string `json:"context"`    // digest of the listing, after .dockerignore
	Dockerfile string `json:"dockerfile"` // digest
	Target     string `json:"target,omitempty"`
	// Args are named env in JSON, so that they are masked wherever variables are.
	Args     map[string]string       `json:"env,omitempty"`
	Labels   map[string]string       `json:"labels,omitempty"`
	Contexts map[string]BuildContext `json:"contexts,omitempty"`
	// Secrets maps the IDs in the Dockerfile to secret names. As in Docker, a new value rebuilds nothing.
	Secrets map[string]string `json:"secrets,omitempty"`
	// BaseImages lists, normalized and sorted, the only images that the build may read.
	BaseImages []string `json:"baseImages,omitempty"`

	Network       string   `json:"network,omitempty"` // "", "none" or "host"
	Privileged    bool     `json:"privileged,omitzero"`
	Pull          bool     `json:"pull,omitzero"` // base images must come from their registries
	NoCache       bool     `json:"noCache,omitzero"`
	NoCacheStages []string `json:"noCacheStages,omitempty"`
	ExtraHosts    []string `json:"extraHosts,omitempty"` // "name=address", sorted
	ShmSize       Bytes    `json:"shmSize,omitzero"`
	Ulimits       []Ulimit `json:"ulimits,omitempty"`
	Timeout       Duration `json:"timeout,omitzero"` // 0 = DefaultBuildTimeout
}

// BuildContext is an additional build context. Exactly one field is set.
type BuildContext struct {
	Digest  string `json:"digest,omitempty"` // of a listing
	Image   string `json:"image,omitempty"`
	Service string `json:"service,omitempty"` // an earlier [Build] of the same container
}

// Buildable is an image that a stack pulls, and could build from the repository instead.
type Buildable struct {
	Stack      string `json:"stack"`
	Service    string `json:"service"`
	Image      string `json:"image"`
	Platform   string `json:"platform,omitempty"`
	PullPolicy string `json:"pullPolicy,omitempty"`
}

// IsBuilt reports whether the container's image is built from the repository.
func (c *Container) IsBuilt() bool { return len(c.Builds) > 0 }

// BuildKey identifies all inputs of the container's image.
func (c *Container) BuildKey() string { return Hash([]any{c.Builds, c.Platform})[:32] }

// IsRebuilt reports whether a refresh has chosen the build of the container.
func (c *Container) IsRebuilt() bool { return c.IsBuilt() && c.Builds[0].Rebuild != "" }

// SetRebuild sets [Build.Rebuild] of a built container. It replaces c.Builds instead of modifying its elements.
func (c *Container) SetRebuild(id string) {
	if c.IsBuilt() {
		c.Builds = slices.Clone(c.Builds)
		c.Builds[0].Rebuild = id
	}
}

// BuildBlobs returns the digests of the container's Dockerfiles and context listings.
func (c *Container) BuildBlobs() []string {
	var out []string
	for i := range c.Builds {
		b := &c.Builds[i]
		out = append(out, b.Context, b.Dockerfile)
		for _, name := range slices.Sorted(maps.Keys(b.Contexts)) {
			if digest := b.Contexts[name].Digest; digest != "" {
				out = append(out, digest)
			}
		}
	}
	return out
}

// HasBuilds reports whether an image of the stack is built from the repository.
func (s *Stack) HasBuilds() bool {
	for i := range s.Services {
		if slices.ContainsFunc(s.Services[i].Containers, func(c Container) bool { return c.IsBuilt() }) {
			return true
		}
	}
	return false
}
