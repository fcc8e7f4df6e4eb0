package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cgroup returns the cgroup path of a container.
func (w *Worker) Cgroup(id string) string { return w.cgroup(id) }

// ContentPath returns the local read-only copy of the repository files of a mount.
func (w *Worker) ContentPath(ctx context.Context, m manifest.Mount) (string, error) {
	return w.cfg.Content.Materialise(ctx, m.Digest, m.Dir, m.Mode&0o111 != 0)
}
