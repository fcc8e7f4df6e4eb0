package volumeid

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// marker is the identity of a volume on its node's disk.
type marker struct {
	ID string `json:"id"`
	// Inode identifies the directory that last had data. It tells a directory that its task has emptied from a new
	// one, or from the mount point of a file system that is not mounted.
	Inode string `json:"inode"`
	// IsEmpty means that the directory was last seen empty, so that an empty copy of it is complete.
	IsEmpty bool `json:"empty,omitempty"`

	Generation identity.Generation `json:"generation,omitzero"`
	Advanced   time.Time           `json:"advanced,omitzero"`

	// Former is the Inode until Replaced. It shows again if the volume's own disk is not mounted over it.
	Former   string    `json:"former,omitempty"`
	Replaced time.Time `json:"replaced,omitzero"`

	// UsedBy identifies the agent that saw a task use the volume, until that task is known to have stopped.
	UsedBy string `json:"usedBy,omitempty"`
	Path   string `json:"path,omitempty"` // of the volume; relative if it is below [baseOf] the marker
	// Subvolume is the ID of the btrfs subvolume in which tasks were using the volume.
	Subvolume uint64 `json:"subvolume,omitempty"`
}

const (
	noBirthTime      = " 0.000000000" // ends the Inode on a file system that keeps none
	unfinishedSuffix = ".new"         // of a marker that is being written
	copiedInUse      = " was copied while a task was running, and may lack its later writes"
	olderCopyCauses  = ", as after a reverted snapshot or with a disk that is not mounted"
)

// isAbandoned reports whether a directory was replaced by one that tasks have used since, and was not updated.
func (m marker) isAbandoned(data, inode string) bool {
	return inode == m.Former && m.Advanced.After(m.Replaced) && !hasChangedSince(data, m.Replaced)
}

// locate returns the paths of a volume and of its marker. Nothing is written to a stack's own data root.
func locate(nodeRoot, stackRoot string, vol state.Volume) (data, markerFile string) {
	vol.Own = false // as for a task's mount, the stack's data root applies
	name := fmt.Sprintf("%.16s-%.40s", manifest.Hash([]string{stackRoot, path.Clean(vol.Name)}), path.Base(vol.Name))
	if vol.Kind.IsWorkCopy() { // cleaning its name could remove the stack's
		name = fmt.Sprintf("%.16s-%.40s", manifest.Hash(volume.WorkCopyPath(vol)), path.Base(vol.Name))
	}
	return volume.Dir(nodeRoot, stackRoot, vol), filepath.Join(volume.Base(nodeRoot, "", vol), volume.IdentityDir, name)
}

// inspect returns the [marker.Inode] of a path, and whether it is a directory without data.
func inspect(at string) (inode string, isEmpty bool, err error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, at, 0, unix.STATX_TYPE|unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return "", false, &fs.PathError{Op: "stat", Path: at, Err: err}
	}
	inode = fmt.Sprintf("%d %d.%09d", st.Ino, st.Btime.Sec, st.Btime.Nsec) // numbers are reused at once
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return inode, false, nil
	}
	dir, err := os.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrPermission) { // a file server may deny root what it allows its users
		return inode, false, nil
	} else if err != nil {
		return "", false, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", false, err
	}
	return inode, !slices.ContainsFunc(names, func(name string) bool { return name != "lost+found" }), nil
}

func readMarker(file string) (m marker, err error) {
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	return m, err
}

// writeMarker returns when the marker would survive a power loss.
func writeMarker(file string, m marker) error {
	dir := filepath.Dir(file)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.Create(file + unfinishedSuffix)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(m), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	return errors.Join(durable.Sync(dir), durable.Sync(filepath.Dir(dir)))
}

// Stamp marks the data at a volume's path, and returns its ID. That is empty if there is no data. An existing marker
// keeps its ID, so that a node that acts on an old view of the log changes nothing.
func Stamp(nodeRoot, stackRoot string, vol state.Volume) (id string, err error) {
	data, file := locate(nodeRoot, stackRoot, vol)
	inode, isEmpty, err := inspect(data)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	m, err := readMarker(file)
	if err != nil || m.ID == "" {
		m = marker{ID: rand.Text()}
	}
	if !isEmpty {
		id = m.ID
	}
	if m.isSnapshotInUse(file, data) { // it has failed verification, so it was accepted or replaced
		if err := m.acceptSnapshot(file); err != nil {
			return "", err
		}
	}
	isCurrent := m.Inode == inode && m.IsEmpty == isEmpty
	if isCurrent || isEmpty && m.Inode != inode { // an empty stand-in must not become the volume
		return id, nil
	}
	if m.Inode != inode {
		m.Former = m.Inode
		m.Replaced = time.Now()
		_ = durable.Sync(filepath.Dir(data)) // it may be on another disk than the marker; a file server may refuse
	}
	m.Inode = inode
	m.IsEmpty = isEmpty
	return id, writeMarker(file, m)
}

// Verify returns why the data with an identity is not at the volume's path, or "".
func Verify(nodeRoot string, vol state.Volume, id identity.Identity) (problem string) {
	if id.ID == "" {
		return id.Problem
	}
	data, file := locate(nodeRoot, id.Root, vol)
	inode, isEmpty, err := inspect(data)
	m, markerErr := readMarker(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return data + " does not exist"
	case err != nil:
		return err.Error()
	case id.ID == identity.Arrived:
	case isEmpty && (m.ID != id.ID || m.Inode != inode && !m.IsEmpty):
		return data + " was replaced by an empty directory"
	case markerErr != nil && !errors.Is(markerErr, fs.ErrNotExist):
		return "read " + file + ": " + markerErr.Error()
	case m.ID != id.ID:
		return data + " holds other data, or was copied without " + filepath.Dir(file)
	case id.Elsewhere != "" && id.Elsewhere != inode:
		return data + copiedInUse
	case m.Generation.IsBehind(id.Generation) && !m.Advanced.IsZero():
		return data + " holds an older copy, from " + m.Advanced.UTC().Format(time.RFC3339) + " or later" + olderCopyCauses
	case m.Generation.IsBehind(id.Generation), m.isAbandoned(data, inode):
		return data + " holds an older copy" + olderCopyCauses
	case m.isCopiedInUse(inode), m.isSnapshotInUse(file, data):
		return data + copiedInUse
	}
	return ""
}

// IsCopiedInUse reports whether the problem of an identity is a copy that was made under a running task.
func IsCopiedInUse(id identity.Identity) bool { return strings.HasSuffix(id.Problem, copiedInUse) }

// RemoveMarker deletes the marker of a volume below the node's data root, so that its next data gets another ID.
func RemoveMarker(nodeRoot string, vol state.Volume) error {
	_, file := locate(nodeRoot, "", vol)
	if m, err := readMarker(file); err == nil {
		_ = os.Remove(witnessOf(file, m.ID)) // there may be none, and no other data has its ID
	}
	if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
