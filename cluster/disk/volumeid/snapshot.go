package volumeid

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds a snapshot or a block copy that was taken under a running task. It keeps inode numbers, so it looks
// like the original after a power cut. Two things can tell them apart: a btrfs snapshot is another subvolume, and a
// witness, which is a copy of the marker outside its file system, shows what the original did later. Neither objects
// to a machine that was reverted as a whole.

// isSnapshotInUse reports whether a marker and its data are a snapshot of a volume that tasks were using.
func (m marker) isSnapshotInUse(file, data string) bool {
	if m.UsedBy == "" || m.UsedBy == thisProcess {
		return false
	}
	return m.isInOtherSubvolume(data) || m.predatesWitness(file)
}

// acceptSnapshot makes a snapshot the original.
func (m *marker) acceptSnapshot(file string) error {
	m.UsedBy = ""
	if err := writeMarker(file, *m); err != nil {
		return err
	}
	witness := witnessOf(file, m.ID)
	if err := os.Remove(witness); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(witness))
}

// witnessOf returns the path of a marker's witness, or "" if the marker is on the root file system.
func witnessOf(file, id string) string {
	disk := fileinfo.MountPoint(file)
	if disk == "/" || id == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(disk), ".gitopsd-witness", manifest.Hash(id)[:32])
}

// writeWitnessed writes a marker and then its witness, so that a power cut cannot leave the witness ahead.
func writeWitnessed(file string, m marker) error {
	if err := writeMarker(file, m); err != nil {
		return err
	}
	if witness := witnessOf(file, m.ID); witness != "" {
		_ = writeMarker(witness, m) // the other file system may be read-only, and an old witness objects to nothing new
	}
	return nil
}

// predatesWitness reports whether the original has advanced, or its tasks have stopped, since the marker was written.
func (m marker) predatesWitness(file string) bool {
	witness, err := readMarker(witnessOf(file, m.ID))
	hasStopped := witness.Generation == m.Generation && witness.UsedBy == ""
	return err == nil && (hasStopped || m.Generation.IsBehind(witness.Generation))
}

// isInOtherSubvolume reports whether the data has left the subvolume in which tasks were using it. The machine's root
// does not count: it changes when the machine is reverted.
func (m marker) isInOtherSubvolume(data string) bool {
	if m.Subvolume == 0 {
		return false
	}
	current := subvolumeOf(data)
	return current != 0 && current != m.Subvolume && fileinfo.MountPoint(data) != "/"
}

// subvolumeOf returns the ID of the btrfs subvolume that holds a path, or 0. Unlike the device number and the ID that
// statfs reports, it is stored on the disk.
func subvolumeOf(path string) uint64 {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil || uint32(st.Type) != unix.BTRFS_SUPER_MAGIC {
		return 0
	}
	handle, _, err := unix.NameToHandleAt(unix.AT_FDCWD, path, unix.AT_SYMLINK_FOLLOW)
	if err != nil || handle.Size() < 16 {
		return 0
	}
	return binary.NativeEndian.Uint64(handle.Bytes()[8:]) // struct btrfs_fid has the inode, and then the subvolume
}
