package runtime

import (
	"context"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ImageStore lists and removes the images of this node.
type ImageStore interface {
	// StoredImages lists all images. Their parts are measured only on request, which takes longer.
	StoredImages(ctx context.Context, withParts bool) ([]StoredImage, error)
	// RemoveImage removes all names of a digest, unless a container uses it. It reports whether it did.
	RemoveImage(ctx context.Context, digest string) (bool, error)
	// ImageDir returns a directory on the file system that holds the images, or "" if it is unknown.
	ImageDir() string
	// WritableSize returns the bytes that all containers have written outside their volumes.
	WritableSize(ctx context.Context) (int64, error)
}

// StoredImage is one digest with all its names.
type StoredImage struct {
	Digest       string
	Names        []string
	Added        time.Time // when it last got a name
	Imported     bool      // it did not come from a registry, another node or a build
	HasContainer bool
	Parts        map[string]int64 // bytes by blob and unpacked layer; images share parts
}

// Images provides images on this node.
type Images interface {
	// Resolve returns the digest of a reference from the registry, or from the node if the policy allows that.
	Resolve(ctx context.Context, ref, platform string) (digest string, err error)
	// Ensure makes the image's content and snapshot present, pulling by digest if needed, and describes it. ref names
	// the repository to pull from.
	Ensure(ctx context.Context, ref, digest, platform string) (Image, error)
	// Local looks an image up on this node only. It returns ErrNotFound if it is missing.
	Local(ctx context.Context, ref, platform string) (Image, error)
	// Describe queries the registry for an image's metadata. It stores nothing on this node, and never reads layers.
	Describe(ctx context.Context, ref, platform string) (Image, error)
	// Platforms queries the registry in the same way for an image's platforms, as sorted os/arch. The result is empty
	// if the image names none.
	Platforms(ctx context.Context, ref string) ([]string, error)
	// Import loads an OCI or docker archive and returns the references in it.
	Import(ctx context.Context, r io.Reader) ([]string, error)
}

// Peers provides images from the other nodes. Both methods honor their context, and return [ErrNotFound] if no node has
// the image.
type Peers interface {
	// Resolve returns the digest that a node has for a reference. If nodes differ, all callers get the same one.
	Resolve(ctx context.Context, ref, platform string) (digest string, err error)
	// Fetch is like Images.Ensure, but copies from a node that has the image.
	Fetch(ctx context.Context, ref, digest, platform string) (Image, error)
}

// Image is an image on this node.
type Image struct {
	Ref    string
	Digest string // of the manifest or index that the reference resolved to
	Config ImageConfig
	// Imported is set if an operator imported the image with this name. Only Local sets it.
	Imported bool
	// WasPulled is set if Docker had pulled an imported image, so that its tag is that of the registry.
	WasPulled bool
	// ID is the digest of its configuration, which an import keeps. Only Local and Describe set it.
	ID string
}

// ImageConfig is the part of an image's configuration that decides how its containers run.
type ImageConfig struct {
	User       string
	Entrypoint []string
	Cmd        []string
	Shell      []string // SHELL, which runs CMD-SHELL health checks; nil = /bin/sh -c
	Env        []string
	WorkingDir string
	Volumes    []string // sorted
	StopSignal string
	Health     *manifest.Health // HEALTHCHECK; nil = none
	Ports      []string         // such as 80/tcp, sorted
	Version    string           // the annotation or label org.opencontainers.image.version
	Source     string           // the annotation or label org.opencontainers.image.source
}

// ProcessOf merges the entrypoint and command of the image and of a container by Docker's rules.
func (img *ImageConfig) ProcessOf(c *manifest.Container) (entrypoint, command []string) {
	entrypoint, command = img.Entrypoint, img.Cmd
	if c.Entrypoint != nil {
		entrypoint = *c.Entrypoint
		if len(entrypoint) > 0 {
			command = nil
		}
	}
	if c.Command != nil && len(*c.Command) > 0 {
		command = *c.Command
	}
	if len(entrypoint) == 1 && entrypoint[0] == "" { // Docker's way to clear the entrypoint
		entrypoint = nil
	}
	return entrypoint, command
}
