package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
)

// CheckSnapshotter verifies that containers can get a root file system, by mounting a snapshot and writing
// to it. containerd loads overlayfs even on file systems that cannot hold an upper directory. A success is
// remembered until the next reboot. A full disk is not an error: the agent must still start.
func (r *Runtime) CheckSnapshotter(ctx context.Context) error {
	const checked = "snapshotter-checked"
	if !r.marked(checked, r.o.Snapshotter).IsZero() {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.in(ctx), taskTime)
	defer cancel()
	err := r.trySnapshot(ctx)
	if err != nil {
		// A power cut can leave the directory of a snapshot that was never recorded. The attempt that meets it removes it.
		err = r.trySnapshot(ctx)
	}
	switch {
	case err == nil:
		_ = r.mark(checked, r.o.Snapshotter) // without the mark, the check is repeated
	case ctx.Err() != nil:
		return wrap(err, "check snapshotter %s", r.o.Snapshotter)
	case diskFull(err, "check the snapshotter") == nil:
		return r.snapshotterError(err)
	}
	return nil
}

func (r *Runtime) snapshotterError(err error) error {
	if errno := syscall.Errno(0); errors.As(err, &errno) {
		err = errno // without the long list of mount options
	}
	return fmt.Errorf("snapshotter %s does not work in %s (%s); move that directory to ext4 or XFS, "+
		"or pass --snapshotter (native works on any file system)",
		r.o.Snapshotter, firstOf(r.root, "containerd's root directory"), plain(err))
}

func (r *Runtime) trySnapshot(ctx context.Context) error {
	ctx, done, err := r.client.WithLease(ctx, leases.WithRandomID(), leases.WithExpiration(time.Hour))
	if err != nil {
		return err
	}
	defer r.release(ctx, done)
	sn := r.client.SnapshotService(r.o.Snapshotter)
	layer := "gitopsd-check-" + randomID()
	active := layer + "-active"
	defer func() { // on failure, containerd collects them once the lease is gone
		_ = sn.Remove(ctx, active)
		_ = sn.Remove(ctx, layer)
	}()
	// A snapshot without a parent is only a bind mount, so the test needs two layers.
	if _, err := sn.Prepare(ctx, active, ""); err != nil {
		return err
	}
	if err := sn.Commit(ctx, layer, active); err != nil {
		return err
	}
	mounts, err := sn.Prepare(ctx, active, layer)
	if err != nil {
		return err
	}
	return r.withMounted(mounts, func(root string) error { return os.WriteFile(filepath.Join(root, "test"), nil, 0o600) })
}
