package volumeid

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// This file finds a volume that was copied under a running task while no agent was there to see it. A marker says
// whether tasks were using the volume, and a copy takes that along.

// thisProcess is the [marker.UsedBy] of this agent. It watches the mounts of the volumes that it has marked.
var thisProcess = rand.Text()[:10]

// baseOf returns the directory that holds a marker's volume, unless that is below a stack's own data root.
func baseOf(markerFile string) string { return filepath.Dir(filepath.Dir(markerFile)) }

func (m *marker) markUsed(file, data string) {
	m.UsedBy = thisProcess
	m.Subvolume = subvolumeOf(data)
	m.Path = strings.TrimPrefix(data, baseOf(file)+"/")
}

// isCopiedInUse reports whether the directory with an inode has replaced one that tasks were using.
func (m marker) isCopiedInUse(inode string) bool {
	hasStableInodes := !strings.HasSuffix(m.Inode, noBirthTime) // FUSE may number them again at each mount
	return m.UsedBy != "" && m.UsedBy != thisProcess && m.Inode != inode && hasStableInodes
}

// CopiedFrom returns the inode of the directory that tasks were using when the one at a volume's path was copied from
// it, or "". An older copy is a problem of its own.
func (d Dir) CopiedFrom(vol state.Volume, id identity.Identity) string {
	data, file := locate(string(d), id.Root, vol)
	inode, isEmpty, err := inspect(data)
	m, _ := readMarker(file) // an unreadable one has no ID
	if err != nil || isEmpty || m.ID != id.ID || m.Generation.IsBehind(id.Generation) || !m.isCopiedInUse(inode) {
		return ""
	}
	return m.Inode
}

// Release records that no task uses a volume.
func (d Dir) Release(vol state.Volume, id identity.Identity) error {
	_, file := locate(string(d), id.Root, vol)
	return release(file)
}

// ReleaseAll records that no task uses any volume of the node.
func (d Dir) ReleaseAll() error {
	files, err := fs.Glob(os.DirFS(string(d)), "*/"+volume.IdentityDir+"/*")
	for _, file := range files {
		if !strings.HasSuffix(file, unfinishedSuffix) {
			releaseErr := release(filepath.Join(string(d), file))
			err = errors.Join(err, releaseErr)
		}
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
	if inode, _, _ := inspect(data); inode != m.Inode || m.isSnapshotInUse(file, data) {
		return nil // the tasks were using another directory
	}
	m.UsedBy = ""
	return writeWitnessed(file, m)
}
