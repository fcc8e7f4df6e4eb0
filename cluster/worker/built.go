package worker

import (
	"context"
	"errors"
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// builtImage finds a built image on this node or another one. The digest comes from the build
// record, because a lost image is built again with a different digest.
func (j *job) builtImage(ctx context.Context, c *manifest.Container) (Image, error) {
	build, _ := reconcile.Builds.Get(j.cfg.Log.View(), reconcile.BuildName(j.task.Stack, c))
	img, err := Image{}, ErrNotFound
	if digest := build.Value.Digest; digest != "" {
		img, err = j.cfg.Images.Local(ctx, c.Image+"@"+digest, c.Platform)
		if errors.Is(err, ErrNotFound) && j.cfg.Peers != nil {
			runtime.BeginCall(ctx, ReasonPulling, "copying image %s from another node", c.Image)
			img, err = j.cfg.Peers.Fetch(ctx, c.Image, digest, c.Platform)
		}
	}
	switch {
	case !errors.Is(err, ErrNotFound):
		return img, err
	case build.Value.Phase == reconcile.BuildFailed:
		return img, &reasonError{reconcile.ReasonBuildFailed, false, fmt.Errorf(
			"no reachable node has it, and building it again failed: %s", build.Value.Error)}
	}
	return img, &reasonError{reconcile.ReasonBuildMissing, false, errors.New(
		"no reachable node has it; waiting for a new build (see `gitopsctl build ls`)")}
}

// FetchImage brings an image to this node in the same way as for a task.
func (w *Worker) FetchImage(ctx context.Context, ref, platform, pullPolicy string) (Image, error) {
	j := job{Worker: &Worker{cfg: w.cfg, log: w.log}} // with no remembered tags
	return j.ensureImage(ctx, &manifest.Container{Image: ref, Platform: platform, PullPolicy: pullPolicy})
}

// AwaitRunning waits until the worker has adopted the node's networks. It leaves alone the networks
// that others create afterward.
func (w *Worker) AwaitRunning(ctx context.Context) error {
	running := make(chan struct{})
	w.post(ctx, func() { close(running) })
	select {
	case <-running:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
