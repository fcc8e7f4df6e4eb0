package volumeid

import (
	"crypto/rand"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// GenerationFormat is the first log format whose identities say how new the data is.
const GenerationFormat = 8

// maxScanned bounds the entries of a volume that a search for changes reads.
const maxScanned = 10_000

// NextGeneration returns the successor of a record's generation. The record's version puts it above the generations
// of data that was given up earlier.
func NextGeneration(e state.Entry[identity.Identity]) identity.Generation {
	return identity.Generation{Number: max(e.Value.Generation.Number+1, e.Version), Nonce: rand.Text()[:10]}
}

// GenerationDisk is a [Disk] that keeps generations.
type GenerationDisk interface {
	// Advance writes next if the disk is at the identity's generation, and returns the durable generation of the disk.
	// A disk is thus at most one step ahead of its node's log, and an old copy cannot catch up while it has no leader.
	Advance(vol state.Volume, id identity.Identity, next identity.Generation) (identity.Generation, error)
	// HasChanged reports whether files were written since the last advance.
	HasChanged(vol state.Volume, id identity.Identity) bool
}

var _ GenerationDisk = Dir("")

// Advance implements [GenerationDisk].
func (d Dir) Advance(vol state.Volume, id identity.Identity, next identity.Generation) (identity.Generation, error) {
	data, file := locate(string(d), id.Root, vol)
	m, err := readMarker(file)
	if err != nil {
		return identity.Generation{}, err
	}
	if m.Generation != id.Generation {
		return m.Generation, durable.Sync(filepath.Dir(file)) // its writer may have been killed before that
	}
	m.Generation = next
	m.Advanced = time.Now()
	m.markUsed(file, data)
	return next, writeWitnessed(file, m)
}

// HasChanged implements [GenerationDisk].
func (d Dir) HasChanged(vol state.Volume, id identity.Identity) bool {
	data, file := locate(string(d), id.Root, vol)
	m, err := readMarker(file)
	return err == nil && hasChangedSince(data, m.Advanced)
}

// hasChangedSince reports whether one of the first [maxScanned] entries of a tree has changed after a time.
func hasChangedSince(tree string, since time.Time) (hasChanged bool) {
	if target, err := filepath.EvalSymlinks(tree); err == nil {
		tree = target
	}
	scanned := 0
	_ = filepath.WalkDir(tree, func(path string, _ fs.DirEntry, _ error) error { // unreadable entries prove nothing
		var st unix.Stat_t
		hasChanged = unix.Lstat(path, &st) == nil && time.Unix(st.Ctim.Unix()).After(since)
		if scanned++; hasChanged || scanned == maxScanned {
			return fs.SkipAll
		}
		return nil
	})
	return hasChanged
}
