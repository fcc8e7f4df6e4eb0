package volumeid

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Inode identifies the directory at a volume's path. It is empty if there is none.
func (d Dir) Inode(vol state.Volume, id identity.Identity) string {
	data, _ := locate(string(d), id.Root, vol)
	inode, _, _ := inspect(data)
	return inode
}

// MountedElsewhere returns the inode of a directory that processes have mounted in place of the one at a volume's
// path, or "". That happens if the volume is copied, or a disk is mounted over it, while they run.
func (d Dir) MountedElsewhere(vol state.Volume, id identity.Identity, pids []int) (other string) {
	data, _ := locate(string(d), id.Root, vol)
	own := d.Inode(vol, id)
	info, err := os.Stat(data)
	if err != nil || !info.IsDir() || own == "" { // editors replace single files
		return ""
	}
	suffix := strings.TrimPrefix(data, string(d))
	for _, pid := range pids {
		for target, source := range readMounts(pid) {
			isOnVolumeDisk := vol.Kind == manifest.MountVolume && source == "/"+filepath.Base(data)
			if !strings.HasSuffix(source, suffix) && !isOnVolumeDisk {
				continue
			}
			mounted := fmt.Sprintf("/proc/%d/root%s", pid, target)
			inode, _, err := inspect(mounted)
			if theirs, err := os.Stat(mounted); err == nil && inode == own && fileinfo.Device(theirs) != fileinfo.Device(info) {
				inode += " on another disk" // a snapshot keeps inode numbers
			}
			if inode == own {
				return ""
			}
			if err == nil {
				other = inode
			}
		}
	}
	return other
}

// readMounts maps the mount points of a process to the topmost source of each, as a path within its file system.
func readMounts(pid int) map[string]string {
	table, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid)) // the process may have exited
	mounts, _ := mountinfo.GetMountsFromReader(bytes.NewReader(table), nil)
	sources := map[string]string{}
	for _, m := range mounts {
		sources[strings.TrimSuffix(m.Mountpoint, "//deleted")] = strings.TrimSuffix(m.Root, "//deleted")
	}
	return sources
}
