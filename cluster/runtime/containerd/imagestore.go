package containerd

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

var _ runtime.ImageStore = (*Runtime)(nil)

// ImageDir implements [runtime.ImageStore].
func (r *Runtime) ImageDir() string { return r.root }

// containerDigests returns the digests of the images that containers use.
func (r *Runtime) containerDigests(ctx context.Context) (map[string]bool, error) {
	records, err := r.client.ContainerService().List(ctx)
	used := map[string]bool{}
	for _, rec := range records {
		used[rec.Labels[digestLabel]] = true
	}
	return used, wrap(err, "list containers")
}

// StoredImages implements [runtime.ImageStore].
func (r *Runtime) StoredImages(ctx context.Context, withParts bool) ([]runtime.StoredImage, error) {
	ctx = r.in(ctx)
	used, err := r.containerDigests(ctx)
	if err != nil {
		return nil, err
	}
	records, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, wrap(err, "list images")
	}
	byDigest := map[digest.Digest][]images.Image{}
	for _, rec := range records {
		byDigest[rec.Target.Digest] = append(byDigest[rec.Target.Digest], rec)
	}
	var all []runtime.StoredImage
	for _, d := range slices.Sorted(maps.Keys(byDigest)) {
		info, err := r.client.ContentStore().Info(ctx, d)
		if err != nil && !errdefs.IsNotFound(err) {
			return nil, wrap(err, "inspect image %s", d)
		}
		// An import whose tag has moved on has lost its label. Only a pull records a source.
		wasPulled := slices.ContainsFunc(slices.Collect(maps.Keys(info.Labels)), func(key string) bool {
			return strings.HasPrefix(key, labels.LabelDistributionSource)
		})
		img := runtime.StoredImage{Digest: d.String(), Imported: !wasPulled, HasContainer: used[d.String()]}
		for _, rec := range byDigest[d] {
			name := rec.Name
			if n, err := named(name); err == nil {
				name = reference.FamiliarString(n)
			}
			img.Names = append(img.Names, name)
			img.Imported = img.Imported || rec.Labels[importedLabel] != ""
			if rec.UpdatedAt.After(img.Added) {
				img.Added = rec.UpdatedAt
			}
		}
		if withParts {
			img.Parts = map[string]int64{}
			if err := r.measureBlob(ctx, d, img.Parts); err != nil {
				return nil, wrap(err, "measure image %s", img.Names[0])
			}
		}
		all = append(all, img)
	}
	return all, nil
}

// measureBlob adds a blob and all that it keeps from containerd's garbage collector.
func (r *Runtime) measureBlob(ctx context.Context, d digest.Digest, parts map[string]int64) error {
	const reference = "containerd.io/gc.ref."
	if _, isKnown := parts[d.String()]; isKnown {
		return nil
	}
	info, err := r.client.ContentStore().Info(ctx, d)
	if errdefs.IsNotFound(err) { // for another platform
		return nil
	} else if err != nil {
		return err
	}
	parts[d.String()] = info.Size
	for key, value := range info.Labels {
		if strings.HasPrefix(key, reference+"content") {
			err = r.measureBlob(ctx, digest.Digest(value), parts)
		} else if key == reference+"snapshot."+r.o.Snapshotter {
			err = r.measureLayers(ctx, value, parts)
		}
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

func (r *Runtime) measureLayers(ctx context.Context, key string, parts map[string]int64) error {
	snapshotter := r.client.SnapshotService(r.o.Snapshotter)
	for key != "" {
		info, err := snapshotter.Stat(ctx, key)
		if err != nil {
			return err
		}
		usage, err := snapshotter.Usage(ctx, key)
		if err != nil {
			return err
		}
		parts["unpacked "+key], key = usage.Size, info.Parent
	}
	return nil
}

// RemoveImage implements [runtime.ImageStore].
func (r *Runtime) RemoveImage(ctx context.Context, dgst string) (bool, error) {
	ctx = r.in(ctx)
	records, err := r.client.ImageService().List(ctx)
	if err != nil {
		return false, wrap(err, "list images")
	}
	if used, err := r.containerDigests(ctx); err != nil || used[dgst] {
		return false, err
	}
	records = slices.DeleteFunc(records, func(i images.Image) bool { return i.Target.Digest.String() != dgst })
	err = r.removeImages(ctx, records)
	return err == nil, err
}

// WritableSize implements [runtime.ImageStore].
func (r *Runtime) WritableSize(ctx context.Context) (total int64, err error) {
	ctx = r.in(ctx)
	snapshotter := r.client.SnapshotService(r.o.Snapshotter)
	err = snapshotter.Walk(ctx, func(ctx context.Context, info snapshots.Info) error {
		if info.Kind != snapshots.KindActive {
			return nil
		}
		usage, err := snapshotter.Usage(ctx, info.Name)
		total += usage.Size
		if errdefs.IsNotFound(err) {
			return nil
		}
		return err
	})
	return total, wrap(err, "measure containers")
}
