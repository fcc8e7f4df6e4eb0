package taskrun

import (
	"context"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fillVolumes fills the empty volumes that a new container shares, each from the first image that has files for it. The
// runtime fills the others when it creates the container.
func (j *Job) fillVolumes(ctx context.Context, c *manifest.Container, img runtime.Image, mounts []runtime.HostMount) error {
	filler, canFill := j.cfg.Runtime.(runtime.VolumeFiller)
	if !canFill || j.hasRun() || j.View == nil {
		return nil
	}
	isOwn := func(f volumes.Filler) bool { return f.Service.Name == j.Task.Service && f.Container.Name == c.Name }
	isOfOther := func(f volumes.Filler) bool { return !isOwn(f) }
	svc, _ := j.View.Services.Get(j.Task.Key())
	isDeployed := svc.Value.Stable == j.Task.Task.Spec
	for _, m := range c.Mounts {
		at := slices.IndexFunc(mounts, func(h runtime.HostMount) bool { return h.Target == m.Target })
		if m.Kind != manifest.MountVolume || at < 0 || !j.isFillable(m, mounts[at]) {
			continue
		}
		fillers := volumes.Fillers(j.View, &j.Task.Task, m.Source)
		if !slices.ContainsFunc(fillers, isOfOther) {
			continue
		}
		err := filler.FillVolume(ctx, mounts[at], func(yield func(runtime.ImageDir, error) bool) {
			for _, f := range fillers {
				image, err := img, error(nil)
				if !isOwn(f) {
					image, err = j.pullFiller(ctx, f, m.Source)
				}
				if err != nil && isDeployed { // it has worked without those files
					continue
				}
				dir := runtime.ImageDir{Image: f.Container.Image, Digest: image.Digest, Platform: f.Container.Platform, Path: f.Path}
				if !yield(dir, err) {
					return
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isFillable reports whether a mount is of a whole volume that some image may fill, although its own one may not.
func (j *Job) isFillable(m manifest.Mount, h runtime.HostMount) bool {
	isPlain := func(v manifest.Volume) bool { return v.Name == m.Source && !v.IsPlugin() && len(v.Options) == 0 }
	return h.CopyUp || m.Subpath == "" && slices.ContainsFunc(j.Stack.Volumes, isPlain)
}

// pullFiller brings an image to this node as the task of its service would. Its error is no failure of this task.
func (j *Job) pullFiller(ctx context.Context, f volumes.Filler, volume string) (runtime.Image, error) {
	other := Job{Host: j.Host, Source: j.Source, Digests: map[string]string{f.Container.Name: f.Digest}}
	other.Task = converge.Assignment{
		Task: state.Task{Stack: j.Task.Stack, Service: f.Service.Name, Spec: f.Spec, Revision: j.Task.Revision}, Spec: *f.Service,
	}
	img, err := other.EnsureImage(ctx, f.Container)
	if err == nil {
		err = other.admitImage(ctx, f.Container, img)
	}
	if err != nil {
		return img, &reasonError{catalog.DependsOnWaiting, false, fmt.Errorf(
			"waits for image %s of %s, which may have the first files of volume %s: %s", f.Container.Image, f.Container.Name, volume, err.Error())}
	}
	return img, nil
}
