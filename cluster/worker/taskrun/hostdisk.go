package taskrun

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// AwaitDisk fails while the file system that a host path was last on is not mounted, and no new file is in its place.
// Otherwise the task would start on a directory of the parent's disk. real is the path with links resolved.
func (j *Job) AwaitDisk(path, real string) error {
	record := j.DiskRecord(path)
	was, wasKind := readDiskRecord(record)
	now := fileinfo.MountPoint(real)
	isUnmounted := len(was) > len(now) && strings.HasPrefix(real+"/", was+"/")
	switch {
	case isUnmounted && !hasFileNewerThan(real, record):
		return &reasonError{catalog.VolumeMissing, false, fmt.Errorf("host path %s was on the file system at %s, which is not "+
			"mounted; mount it, or put a new file into %[1]s to continue without it", path, was)}
	case now == "/":
		_ = os.Remove(record) // it only makes a task wait
	case now != was || kindOfDisk(now) != wasKind:
		_ = os.MkdirAll(filepath.Dir(record), 0o700) // a full disk must not keep the task from starting
		_ = renameio.WriteFile(record, []byte(now+"\x00"+kindOfDisk(now)), 0o600)
	default:
		_ = os.Chtimes(record, time.Time{}, time.Now()) // whatever the disk hides now is old
	}
	return nil
}

// The kinds of file systems in a record.
const (
	diskFUSE  = "fuse"
	diskOther = "other"
)

// readDiskRecord returns a mount point and its kind. Records from before 0.12.0 have no kind.
func readDiskRecord(record string) (mountPoint, kind string) {
	text, _ := os.ReadFile(record) // most paths have none
	mountPoint, kind, _ = strings.Cut(string(text), "\x00")
	return mountPoint, kind
}

// kindOfDisk counts FUSE on a block device, such as NTFS, as a real disk.
func kindOfDisk(mountPoint string) string {
	var system unix.Statfs_t
	var root unix.Stat_t
	isFUSE := unix.Statfs(mountPoint, &system) == nil && system.Type == unix.FUSE_SUPER_MAGIC
	if isFUSE && unix.Stat(mountPoint, &root) == nil && unix.Major(root.Dev) == 0 {
		return diskFUSE
	}
	return diskOther
}

// ownMountSuffix names the record of an empty directory on which a container that may mount has started. It has the
// mount point of that directory's disk, and the boot.
const ownMountSuffix = ".own"

func mayMount(c *manifest.Container, m manifest.Mount) bool {
	isPrivileged := c.Privileged || slices.Contains(c.CapAdd, "SYS_ADMIN") || slices.Contains(c.CapAdd, "ALL")
	return m.Kind == manifest.MountBind && m.IsShared() && isPrivileged
}

// noteMountPoint records that a file system which appears at a host path will be the container's own. One that is there
// after a boot is the host's.
func (j *Job) noteMountPoint(c *manifest.Container, m manifest.Mount, real string) {
	if !mayMount(c, m) {
		return
	}
	record := j.DiskRecord(m.Source) + ownMountSuffix
	_, recordedBoot := readDiskRecord(record)
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // Linux always has it
	switch disk := fileinfo.MountPoint(real); {
	case disk != real && isVacant(real):
		_ = os.MkdirAll(filepath.Dir(record), 0o700) // a full disk must not keep the task from starting
		_ = renameio.WriteFile(record, []byte(disk+"\x00"+string(boot)), 0o600)
	case disk != real || recordedBoot != string(boot):
		_ = os.Remove(record)
	}
}

// makesMount reports whether a container itself mounts the file system that was last at one of its host paths, as
// rclone does. It would wait for that in vain.
func (j *Job) makesMount(c *manifest.Container, m manifest.Mount) bool {
	if m.Kind != manifest.MountBind || !m.IsShared() {
		return false
	}
	mountPoint, kind := readDiskRecord(j.DiskRecord(m.Source))
	real, _ := ResolveLinks(m.Source) // resolveMount reports an error
	if disk, _ := readDiskRecord(j.DiskRecord(m.Source) + ownMountSuffix); mayMount(c, m) && disk == fileinfo.MountPoint(real) {
		return true
	}
	hasDevice := slices.ContainsFunc(c.Devices, func(d manifest.Device) bool { return d.Source == "/dev/fuse" })
	return mountPoint == real && (kind == diskFUSE || kind == "" && hasDevice)
}

// withoutMadeMounts returns the task's spec without the mounts for which [Job.makesMount] holds.
func (j *Job) withoutMadeMounts() *manifest.Service {
	spec := j.Task.Spec
	spec.Containers = slices.Clone(spec.Containers)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		c.Mounts = slices.DeleteFunc(slices.Clone(c.Mounts), func(m manifest.Mount) bool { return j.makesMount(c, m) })
	}
	return &spec
}

// hasFileNewerThan reports whether a path is or contains a file that has changed after another one. It compares change
// times, because a copy may keep its modification time.
func hasFileNewerThan(path, other string) (found bool) {
	reference, err := os.Stat(other)
	if err != nil {
		return false
	}
	_ = filepath.WalkDir(path, func(_ string, entry fs.DirEntry, err error) error { // an error is no evidence
		if err != nil || entry.IsDir() {
			return err
		}
		if info, err := entry.Info(); err == nil && fileinfo.Changed(info).After(fileinfo.Changed(reference)) {
			found = true
			return fs.SkipAll
		}
		return nil
	})
	return found
}

// awaitHostPaths returns once each host path of the task has responded. It names a mount that hangs, and unlike the
// calls that follow it, it ends when the task is withdrawn.
func (j *Job) awaitHostPaths(ctx context.Context) error {
	for i := range j.Task.Spec.Containers {
		for _, m := range j.Task.Spec.Containers[i].Mounts {
			if m.Kind != manifest.MountBind {
				continue
			}
			runtime.BeginCall(ctx, catalog.TaskPreparing, "waiting for the file system of host path %s to respond", m.Source)
			responded := make(chan struct{})
			go func() {
				_, _ = os.Stat(m.Source) // an error is a response too
				close(responded)
			}()
			select {
			case <-responded:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	runtime.BeginCall(ctx, "", "")
	return nil
}

// DiskRecord returns the file that records the disk of a host path.
func (h *Host) DiskRecord(path string) string {
	return filepath.Join(h.cfg.DataRoot, "host-disks", manifest.Hash(path)[:32])
}

// isVacant reports whether a path is missing or an empty directory.
func isVacant(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return os.IsNotExist(err)
	}
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1)
	return len(names) == 0
}
