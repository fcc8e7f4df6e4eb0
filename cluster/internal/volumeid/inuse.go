package volumeid

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds a volume that was copied under a running task while no agent was there to see it. A marker says
// whether tasks were using the volume, and a copy takes that along.

// thisProcess is the [marker.UsedBy] of this agent. It watches the mounts of the volumes that it has marked.
var thisProcess = rand.Text()[:10]

// baseOf returns the directory that holds a marker's volume, unless that is below a stack's own data root.
func baseOf(markerFile string) string { return filepath.Dir(filepath.Dir(markerFile)) }

func (m *marker) markUsed(file, data string) {
	m.UsedBy = thisProcess
	m.Path = strings.TrimPrefix(data, baseOf(file)+"/")
}

// isCopiedInUse reports whether the directory with an inode has replaced one that tasks were using.
func (m marker) isCopiedInUse(inode string) bool {
	hasStableInodes := !strings.HasSuffix(m.Inode, noBirthTime) // FUSE may number them again at each mount
	return m.UsedBy != "" && m.UsedBy != thisProcess && m.Inode != inode && hasStableInodes
}

// CopiedFrom returns the inode of the directory that tasks were using when the one at a volume's path was copied from
// it, or "". An older copy is a problem of its own.
func (d Dir) CopiedFrom(vol state.Volume, id Identity) string {
	data, file := locate(string(d), id.Root, vol)
	inode, isEmpty, err := inspect(data)
	m, _ := readMarker(file) // an unreadable one has no ID
	if err != nil || isEmpty || m.ID != id.ID || m.Generation.IsBehind(id.Generation) || !m.isCopiedInUse(inode) {
		return ""
	}
	return m.Inode
}

// A snapshot or a block copy keeps inode numbers, so it looks like the original after a power cut. But if the original's
// tasks were stopped in order, a note outside its file system says so, and then only a copy still has the mark.

// stopNote returns the path of that note for a volume, or "" if the node's data root has no file system of its own.
func stopNote(nodeRoot, id string) string {
	disk := fileinfo.MountPoint(nodeRoot)
	if disk == "/" || id == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(disk), ".gitopsd-stopped", manifest.Hash(id)[:32])
}

// predatesStop reports whether the marker was copied before the tasks that used its volume were stopped.
func (m marker) predatesStop(nodeRoot string) bool {
	if m.UsedBy == "" || m.UsedBy == thisProcess {
		return false
	}
	_, err := os.Lstat(stopNote(nodeRoot, m.ID))
	return err == nil
}

// forgetStop removes the note of a marker that has passed verification or was accepted.
func (m *marker) forgetStop(nodeRoot, file string) error {
	note := stopNote(nodeRoot, m.ID)
	if _, err := os.Lstat(note); err != nil {
		return nil //nolint:nilerr // there is none
	}
	m.UsedBy = ""
	return errors.Join(writeMarker(file, *m), os.Remove(note), durable.Sync(filepath.Dir(note)))
}

// Release records that no task uses a volume.
func (d Dir) Release(vol state.Volume, id Identity) error {
	_, file := locate(string(d), id.Root, vol)
	return release(file)
}

// ReleaseAll records that no task uses any volume of the node.
func (d Dir) ReleaseAll() error {
	files, err := fs.Glob(os.DirFS(string(d)), "*/"+volume.IdentityDir+"/*")
	for _, file := range files {
		if !strings.HasSuffix(file, unfinishedSuffix) {
			err = errors.Join(err, d.releaseAndNote(filepath.Join(string(d), file)))
		}
	}
	return err
}

func (d Dir) releaseAndNote(file string) error {
	if err := release(file); err != nil {
		return err
	}
	m, err := readMarker(file)
	if note := stopNote(string(d), m.ID); err == nil && note != "" && m.UsedBy == "" {
		// The other file system may be read-only. Without the note, a snapshot passes like the disk after a power cut.
		_ = errors.Join(os.MkdirAll(filepath.Dir(note), 0o700), os.WriteFile(note, nil, 0o600), durable.Sync(filepath.Dir(note)))
	}
	return err
}

func release(file string) error {
	m, err := readMarker(file)
	if err != nil || m.UsedBy == "" {
		return err
	}
	data := m.Path
	if !filepath.IsAbs(data) {
		data = filepath.Join(baseOf(file), data)
	}
	if inode, _, _ := inspect(data); inode != m.Inode { // the tasks were using another directory
		return nil
	}
	m.UsedBy = ""
	return writeMarker(file, m)
}
