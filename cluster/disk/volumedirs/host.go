package volumedirs

import (
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxLinks limits the symbolic links in one path, as the kernel does.
const maxLinks = 40

var (
	// diskTypes are the file systems of local disks. Others may hang, like NFS and FUSE.
	diskTypes = strings.Fields("ext2 ext3 ext4 xfs btrfs zfs f2fs bcachefs vfat exfat ntfs3")
	// virtualTypes may hold a link to a disk.
	virtualTypes = strings.Fields("overlay tmpfs rootfs")
)

// WritableHostPaths returns the sorted host paths that a node's tasks mount for writing. Those of a service that is stopped
// or between two tasks count too.
func WritableHostPaths(v *state.View, node string) (paths []string) {
	for key, e := range v.Services.All() {
		var nodes []string
		for _, t := range v.TasksOf(key) {
			nodes = append(nodes, t.Value.Node)
		}
		for _, c := range v.ServiceSpec(e.Value.Target).Containers {
			for _, m := range c.Mounts {
				if m.Kind != manifest.MountBind || m.ReadOnly {
					continue
				}
				wasHere := len(nodes) == 0 && v.Volumes.Has(state.VolumeKey(node, m.Kind, m.Source))
				if wasHere || slices.Contains(nodes, node) {
					paths = append(paths, m.Source)
				}
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// LocalDisks returns the sorted mount points of the local disks that hold paths. It accesses no other file system.
func LocalDisks(paths []string) (disks []string) {
	if len(paths) == 0 {
		return nil
	}
	mounts, _ := mountinfo.GetMounts(nil) // without the table, no disk is known to be local
	types := map[string]string{}
	for _, m := range mounts {
		types[m.Mountpoint] = m.FSType // the topmost comes last
	}
	for _, name := range paths {
		if at := mountPointOf(name, types, maxLinks); slices.Contains(diskTypes, types[at]) {
			disks = append(disks, at)
		}
	}
	slices.Sort(disks)
	return slices.Compact(disks)
}

// FurtherDisk returns the device of the one disk that paths use besides those of homes, or "" if there is none. It
// fails if there are several, or if a path is on no local disk or has a mount below it. It accesses no other file system.
func FurtherDisk(paths []string, homes ...string) (device string, ok bool) {
	if len(paths) == 0 {
		return "", true
	}
	mounts, _ := mountinfo.GetMounts(nil) // without the table, no disk is known to be local
	return furtherDisk(mounts, paths, homes)
}

func furtherDisk(mounts []*mountinfo.Info, paths, homes []string) (device string, ok bool) {
	types, devices := map[string]string{}, map[string]string{}
	for _, m := range mounts {
		types[m.Mountpoint] = m.FSType // the topmost comes last
		devices[m.Mountpoint] = m.Source
	}
	diskOf := func(name string) string {
		if at := mountPointOf(name, types, maxLinks); slices.Contains(diskTypes, types[at]) {
			return devices[at]
		}
		return ""
	}
	for _, name := range paths {
		disk := diskOf(name)
		isOwn := slices.ContainsFunc(homes, func(home string) bool { return diskOf(home) == disk })
		hasSubmount := slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool {
			return m.Mountpoint != name && manifest.IsWithin(m.Mountpoint, name)
		})
		isThird := !isOwn && device != "" && device != disk
		if disk == "" || hasSubmount || isThird {
			return "", false
		}
		if !isOwn {
			device = disk
		}
	}
	return device, true
}

// mountPointOf returns the mount point of an absolute path's file system, or "" if the way there crosses one that may hang.
func mountPointOf(name string, types map[string]string, linksLeft int) string {
	dir := "/"
	mountPoint := "/"
	parts := strings.Split(path.Clean(name), "/")
	for i, part := range parts {
		dir = path.Join(dir, part)
		if types[dir] != "" {
			mountPoint = dir
		}
		isLocal := slices.Contains(diskTypes, types[mountPoint]) || slices.Contains(virtualTypes, types[mountPoint])
		if !isLocal || linksLeft == 0 {
			return ""
		}
		target, err := os.Readlink(dir)
		if err != nil {
			continue
		}
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(dir), target)
		}
		return mountPointOf(path.Join(target, path.Join(parts[i+1:]...)), types, linksLeft-1)
	}
	return mountPoint
}
