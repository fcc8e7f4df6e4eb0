package containerd

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// keptLayer is the value of gcRootLabel on a layer that outlives its container.
const keptLayer = "kept"

// LayerSize implements [runtime.LayerSizer].
func (r *Runtime) LayerSize(ctx context.Context, id string) (manifest.Bytes, error) {
	if r.o.Snapshotter == "native" { // its snapshots include a copy of the image
		return 0, errors.ErrUnsupported
	}
	rec, err := r.client.ContainerService().Get(r.in(ctx), id)
	var usage snapshots.Usage
	if err == nil {
		usage, err = r.client.SnapshotService(r.o.Snapshotter).Usage(r.in(ctx), rec.SnapshotKey)
	}
	if err != nil {
		return 0, wrap(err, "measure the writable layer of container %s", id)
	}
	return manifest.Bytes(usage.Size), nil
}

// prepareLayer returns the root file system of a container: its kept layer if that exists, or else a new one.
func (r *Runtime) prepareLayer(ctx context.Context, spec *runtime.ContainerSpec, img *imageFacts) ([]mount.Mount, error) {
	sn, labels := r.client.SnapshotService(r.o.Snapshotter), map[string]string{managedLabel: "true"}
	if spec.Layer != "" {
		labels[gcRootLabel] = keptLayer
	}
	rootfs, err := sn.Prepare(ctx, firstOf(spec.Layer, spec.ID), img.chain, snapshots.WithLabels(labels))
	isKept := spec.Layer != "" && errdefs.IsAlreadyExists(err)
	if isKept {
		rootfs, err = sn.Mounts(ctx, spec.Layer)
	}
	if err != nil {
		if errdefs.IsNotFound(err) {
			r.forget(img)
		}
		return nil, wrap(err, "create the root file system of %s", spec.ID)
	}
	if err := r.addDockerFiles(ctx, img, rootfs, isKept); err != nil {
		return nil, fmt.Errorf("create container %s: %w", spec.ID, err)
	}
	return rootfs, nil
}

// LayerDir returns the directory with the files that containers have written to a layer. It is empty for a missing
// layer, and with a snapshotter other than overlayfs.
func (r *Runtime) LayerDir(ctx context.Context, layer string) (string, error) {
	mounts, err := r.client.SnapshotService(r.o.Snapshotter).Mounts(r.in(ctx), layer)
	switch {
	case err != nil && !errdefs.IsNotFound(err):
		return "", wrap(err, "locate the writable layer %s", layer)
	case len(mounts) != 1:
		return "", nil
	}
	return overlayOption(mounts, "upperdir"), nil
}

// KeepOwnLayer implements [runtime.LayerKeeper].
func (r *Runtime) KeepOwnLayer(ctx context.Context, id string) error {
	info := snapshots.Info{Name: id, Labels: map[string]string{gcRootLabel: keptLayer}}
	_, err := r.client.SnapshotService(r.o.Snapshotter).Update(r.in(ctx), info, "labels."+gcRootLabel)
	return wrap(err, "keep the writable layer %s", id)
}

// removeOwnLayer removes the layer that is named like a container, unless it is kept.
func (r *Runtime) removeOwnLayer(ctx context.Context, id string) error {
	sn := r.client.SnapshotService(r.o.Snapshotter)
	info, err := sn.Stat(ctx, id)
	if err != nil || info.Labels[gcRootLabel] == keptLayer {
		return err
	}
	return sn.Remove(ctx, id)
}

// RemoveLayer implements [runtime.LayerKeeper].
func (r *Runtime) RemoveLayer(ctx context.Context, layer string) error {
	if err := r.client.SnapshotService(r.o.Snapshotter).Remove(r.in(ctx), layer); !errdefs.IsNotFound(err) {
		return wrap(err, "remove the writable layer %s", layer)
	}
	return nil
}

// removeKeptLayers must precede the removal of the images, so that containerd collects all their snapshots. It refuses to
// remove a snapshot explicitly once it has collected one of its children.
func (r *Runtime) removeKeptLayers(ctx context.Context) error {
	var layers []string
	err := r.client.SnapshotService(r.o.Snapshotter).Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if info.Labels[gcRootLabel] == keptLayer {
			layers = append(layers, info.Name)
		}
		return nil
	})
	if err != nil {
		return wrap(err, "list snapshots")
	}
	for _, layer := range layers {
		removeErr := r.RemoveLayer(ctx, layer)
		err = errors.Join(err, removeErr)
	}
	return err
}
