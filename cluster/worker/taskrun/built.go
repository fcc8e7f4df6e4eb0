package taskrun

import (
	"context"
	"errors"
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// builtImage finds a built image on this node or another one. The digest comes from the build
// record, because a lost image is built again with a different digest.
func (j *Job) builtImage(ctx context.Context, c *manifest.Container) (runtime.Image, error) {
	build, _ := builds.Builds.Get(j.cfg.Log.View(), builds.Name(j.Task.Stack, c))
	img, err := runtime.Image{}, runtime.ErrNotFound
	if digest := build.Value.Digest; digest != "" {
		img, err = j.cfg.Images.Local(ctx, c.Image+"@"+digest, c.Platform)
		if errors.Is(err, runtime.ErrNotFound) && j.cfg.Peers != nil {
			runtime.BeginCall(ctx, catalog.ImagePulling, "copying image %s from another node", c.Image)
			img, err = j.cfg.Peers.Fetch(ctx, c.Image, digest, c.Platform)
		}
	}
	switch {
	case !errors.Is(err, runtime.ErrNotFound):
		return img, err
	case build.Value.Phase == builds.BuildFailed:
		return img, &reasonError{catalog.BuildFailed, false, fmt.Errorf(
			"no reachable node has it, and building it again failed: %s", build.Value.Error)}
	}
	return img, &reasonError{catalog.BuildMissing, false, errors.New(
		"no reachable node has it; waiting for a new build (see `gitopsctl build ls`)")}
}
