package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	securejoin "github.com/cyphar/filepath-securejoin"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

const mountPrefix = "mount-"

// withMounted mounts a root file system below the state directory while fn runs.
func (r *Runtime) withMounted(mounts []mount.Mount, fn func(root string) error) (err error) {
	dir, err := os.MkdirTemp(r.o.StateDir, mountPrefix)
	if err != nil {
		return err
	}
	defer func() {
		undo := unmount(dir)
		if err == nil {
			err = undo
		}
	}()
	if err := mount.All(mounts, dir); err != nil {
		return fmt.Errorf("mount a root file system: %w", err)
	}
	return fn(dir)
}

// unmount removes the mount and its directory.
func unmount(dir string) error {
	if err := mount.UnmountAll(dir, unix.UMOUNT_NOFOLLOW); err != nil {
		// The mount is busy, so unmount it lazily.
		if err := mount.UnmountAll(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// mountVolumes mounts the file systems of the container's volumes below the state directory, and turns its mounts into
// binds of those. The host therefore connects to any file server, whatever the container's networks. The container's
// bind mounts keep the file systems mounted, so done can unmount them after creation, and no reference counting is
// needed. After a crash, the next Open cleans up.
func (r *Runtime) mountVolumes(ctx context.Context, spec *runtime.ContainerSpec) (done func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, taskTime)
	defer cancel()
	var dirs []string
	done = func() {
		for _, dir := range dirs {
			if err := unmount(dir); err != nil {
				r.o.Logger.Warn("failed to unmount a volume", "container", spec.ID, "err", err)
			}
		}
	}
	spec.Mounts = slices.Clone(spec.Mounts)
	for i := range spec.Mounts {
		m := &spec.Mounts[i]
		if m.From == nil {
			continue
		}
		if strings.HasPrefix(m.From.Type, "fuse") { // the library would run the program that the type names
			return done, permanent("mount %s at %s: FUSE file systems are not supported: mount it on the host and bind its directory", m.From.Device, m.Target)
		}
		dir, err := os.MkdirTemp(r.o.StateDir, mountPrefix)
		if err != nil {
			return done, fmt.Errorf("mount %s at %s: %w", m.From.Device, m.Target, err)
		}
		isDone, err := r.mountInTime(ctx, *m.From, dir)
		if isDone {
			dirs = append(dirs, dir)
		}
		if err != nil {
			return done, fmt.Errorf("mount %s at %s: %w", m.From.Device, m.Target, err)
		}
		if m.Source, err = inside(dir, m.Source); err != nil {
			return done, fmt.Errorf("mount %s at %s: %w", m.From.Device, m.Target, err)
		}
		m.Real = true
	}
	return done, nil
}

// sources returns the device and inode of each mount source that policy has checked, by target.
func sources(mounts []runtime.HostMount) (map[string]fileID, error) {
	out := map[string]fileID{}
	for _, m := range mounts {
		if !m.Real {
			continue
		}
		f, err := runtime.OpenReal(m.Source)
		if err != nil {
			return nil, fmt.Errorf("mount %s: %w", m.Target, err)
		}
		out[m.Target], err = idOf(int(f.Fd()))
		f.Close()
		if err != nil {
			return nil, fmt.Errorf("mount %s: %w", m.Target, err)
		}
	}
	return out, nil
}

// hasSources checks that a created, unstarted container has those files at its mount targets. runc follows symbolic
// links when it mounts, so anyone who can write to a directory could swap in a link after the policy check.
func hasSources(pid int, seen map[string]fileID) error {
	if len(seen) == 0 {
		return nil
	}
	root, err := unix.Open(fmt.Sprintf("/proc/%d/root", pid), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("verify mounts: %w", err)
	}
	defer unix.Close(root)
	for target, want := range seen {
		fd, err := unix.Openat2(root, target, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT})
		if err != nil {
			return fmt.Errorf("verify mount %s: %w", target, err)
		}
		got, err := idOf(fd)
		unix.Close(fd)
		if err != nil {
			return fmt.Errorf("verify mount %s: %w", target, err)
		}
		if got != want {
			return fmt.Errorf("mount %s: source was replaced after validation", target)
		}
	}
	return nil
}

func idOf(fd int) (fileID, error) {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	return fileID{st.Dev, st.Ino}, err
}

// inside creates a directory in the volume mounted at root, and returns its path with links resolved. Links cannot
// escape the volume.
func inside(root, dir string) (string, error) {
	root, err := filepath.EvalSymlinks(root)
	if err != nil {
		return "", err
	}
	at, err := securejoin.SecureJoin(root, dir)
	if err != nil {
		return "", err
	}
	return at, os.MkdirAll(at, 0o755)
}

// mountError returns only the kernel's errno. The library's error includes the mount options, which may contain a
// password.
func mountError(err error, kind string) error {
	var errno syscall.Errno
	switch {
	case !errors.As(err, &errno):
		return err
	case errno == unix.ENODEV:
		return fmt.Errorf("this node's kernel does not support file system type %s; install nfs-common, cifs-utils or the kernel module", kind)
	case errno == unix.EINVAL:
		return fmt.Errorf("%w: the kernel rejected the mount options; check `o:` in driver_opts", errno)
	}
	return errno
}

// mountInTime reports whether the attempt has ended. Otherwise it removes dir once it has.
func (r *Runtime) mountInTime(ctx context.Context, from runtime.FileSystem, dir string) (isDone bool, err error) {
	mounted := make(chan error, 1)
	go func() {
		mounted <- mount.All([]mount.Mount{{Type: from.Type, Source: from.Device, Options: from.Options}}, dir)
	}()
	select {
	case err = <-mounted:
		return true, mountError(err, from.Type)
	case <-ctx.Done(): // an unresponsive file server blocks mount(2), which cannot be canceled
		go func() {
			mountErr := <-mounted
			unmountErr := unmount(dir)
			if err := errors.Join(mountErr, unmountErr); err != nil {
				r.o.Logger.Debug("canceled mount failed", "err", mountError(err, from.Type))
			}
		}()
		return false, ctx.Err()
	}
}

// Mount implements [runtime.Mounter].
func (r *Runtime) Mount(ctx context.Context, from runtime.FileSystem, dir string) (func() error, error) {
	const timeout = time.Minute
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = unix.Unmount(dir, unix.MNT_DETACH) // usually nothing is there
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if _, err := r.mountInTime(ctx, from, dir); err != nil {
		return nil, fmt.Errorf("mount %s: %w", from.Device, err)
	}
	return func() error { return unmount(dir) }, nil
}

// withImage mounts an image read-only while fn runs.
func (r *Runtime) withImage(ctx context.Context, chain string, fn func(root string) error) (err error) {
	sn := r.client.SnapshotService(r.o.Snapshotter)
	key := viewPrefix + randomID()
	mounts, err := sn.View(ctx, key, chain, snapshots.WithLabels(map[string]string{gcRootLabel: "now"}))
	if err != nil {
		return wrap(err, "mount an image")
	}
	defer func() {
		ctx, cancel := cleanup(ctx)
		defer cancel()
		if undo := sn.Remove(ctx, key); err == nil && undo != nil {
			err = wrap(undo, "remove a view of an image")
		}
	}()
	return r.withMounted(mounts, fn)
}

// prepareFiles changes the container's files before runc starts. It initializes volumes from the image. It also sets
// the mode of each tmpfs mount point, because runc before 1.2 gives a tmpfs the mode of its mount point.
func (r *Runtime) prepareFiles(spec *runtime.ContainerSpec, rootfs []mount.Mount) error {
	var work []func(root string) error
	for _, m := range spec.Mounts {
		if m.CopyUp {
			empty, err := r.isEmpty(m)
			if err != nil {
				return err
			}
			if empty {
				work = append(work, func(root string) error {
					return r.inVolume(m, func(volume string) error { return r.fillOnce(root, m.Target, volume) })
				})
			}
		}
		if mode, ok := tmpfsMode(m.Options); ok && m.Type == "tmpfs" {
			work = append(work, func(root string) error { return setMode(root, m.Target, mode) })
		}
	}
	if len(work) == 0 {
		return nil
	}
	return r.withMounted(rootfs, func(root string) error {
		for _, do := range work {
			if err := do(root); err != nil {
				return err
			}
		}
		return nil
	})
}

// FillVolume implements [runtime.VolumeFiller].
func (r *Runtime) FillVolume(ctx context.Context, m runtime.HostMount, from iter.Seq2[runtime.ImageDir, error]) error {
	ctx = r.in(ctx)
	if empty, err := r.isEmpty(m); !empty {
		return err
	}
	for dir, err := range from {
		if err != nil {
			return err
		}
		img, err := r.facts(ctx, dir.Image, dir.Digest, dir.Platform)
		if err != nil {
			return err
		}
		err = r.withImage(ctx, img.chain, func(root string) error {
			return r.inVolume(m, func(volume string) error { return r.fillOnce(root, dir.Path, volume) })
		})
		if err != nil {
			return err
		}
		if empty, err := r.isEmpty(m); !empty {
			return err
		}
	}
	return nil
}

// isEmpty is [needsCopy] for the volume of a mount.
func (r *Runtime) isEmpty(m runtime.HostMount) (empty bool, err error) {
	err = r.inVolume(m, func(volume string) (err error) {
		empty, err = needsCopy(volume)
		return err
	})
	return empty, err
}

// inVolume calls fn with a path to the volume. For a host directory, the path is that of an open descriptor, so a
// container cannot swap the directory. Permission errors there are only logged: the directory may be on a file server
// or a file system without owners, and many programs work regardless.
func (r *Runtime) inVolume(m runtime.HostMount, fn func(volume string) error) error {
	at := m.Source
	if m.Real {
		f, err := runtime.OpenReal(m.Source)
		if err != nil {
			return fmt.Errorf("volume %s: %w", m.Source, err)
		}
		defer f.Close()
		at = fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	}
	err := fn(at)
	if m.Real && (errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EROFS)) {
		r.o.Logger.Info("skipped copying image files to a volume", "volume", m.Source, "target", m.Target, "err", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("initialize volume %s from the image's %s: %w", m.Source, m.Target, err)
	}
	return nil
}

// fillOnce serializes copy-up for containers that are created concurrently with one volume. Otherwise each would
// mistake the other's partial copy for the remains of a crash.
func (r *Runtime) fillOnce(image, target, volume string) error {
	info, err := os.Stat(volume)
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	one, _ := r.filling.LoadOrStore(fileID{st.Dev, st.Ino}, new(sync.Mutex)) // keyed by inode, because a directory can have several paths
	one.(*sync.Mutex).Lock()
	defer one.(*sync.Mutex).Unlock()
	if empty, err := needsCopy(volume); err != nil || !empty {
		return err
	}
	return copyUp(image, target, volume)
}

// setMode changes the mode of a directory in a container that has not started. It ignores a missing directory.
func setMode(root, dir string, mode uint32) error {
	p, err := securejoin.SecureJoin(root, dir)
	if err != nil {
		return err
	}
	info, err := os.Lstat(p)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	if !info.IsDir() || unixMode(info) == mode {
		return nil
	}
	return unix.Chmod(p, mode)
}

func unixMode(info fs.FileInfo) uint32 {
	return info.Sys().(*syscall.Stat_t).Mode & 0o7777
}
