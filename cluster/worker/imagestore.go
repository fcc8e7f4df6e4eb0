package worker

import (
	"context"
	"time"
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

// IsSettled reports whether the node has caught up with the cluster since the agent started.
func (w *Worker) IsSettled() bool { return w.cfg.Log.Settled() }
