package containerd

import (
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// LayerSize implements [worker.LayerSizer].
func (r *Runtime) LayerSize(ctx context.Context, id string) (manifest.Bytes, error) {
	if r.o.Snapshotter == "native" { // its snapshots include a copy of the image
		return 0, errors.ErrUnsupported
	}
	usage, err := r.client.SnapshotService(r.o.Snapshotter).Usage(r.in(ctx), id)
	if err != nil {
		return 0, wrap(err, "measure the writable layer of container %s", id)
	}
	return manifest.Bytes(usage.Size), nil
}
