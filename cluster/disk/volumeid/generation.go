package volumeid

import (
	"crypto/rand"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// GenerationFormat is the first log format whose identities say how new the data is.
const GenerationFormat = 8

// maxScanned bounds the entries of a volume that a search for changes reads.
const maxScanned = 10_000

// Generation says how new a copy is. It reaches the disk before the log, so a power cut cannot leave the disk behind.
type Generation struct {
	Number uint64 `json:"number"`
	// Nonce differs between two copies that have advanced from the same generation.
	Nonce string `json:"nonce"`
}

// IsBehind reports whether a disk at g lacks the generation that the log has.
func (g Generation) IsBehind(logged Generation) bool {
	return g.Number <= logged.Number && g != logged
}

// NextGeneration returns the successor of a record's generation. The record's version puts it above the generations
// of data that was given up earlier.
func NextGeneration(e state.Entry[Identity]) Generation {
	return Generation{Number: max(e.Value.Generation.Number+1, e.Version), Nonce: rand.Text()[:10]}
}

// GenerationDisk is a [Disk] that keeps generations.
type GenerationDisk interface {
	// Advance writes next if the disk is at the identity's generation, and returns the durable generation of the disk.
	// A disk is thus at most one step ahead of its node's log, and an old copy cannot catch up while it has no leader.
	Advance(vol state.Volume, id Identity, next Generation) (Generation, error)
	// HasChanged reports whether files were written since the last advance.
	HasChanged(vol state.Volume, id Identity) bool
}

var _ GenerationDisk = Dir("")

// Advance implements [GenerationDisk].
func (d Dir) Advance(vol state.Volume, id Identity, next Generation) (Generation, error) {
	data, file := locate(string(d), id.Root, vol)
	m, err := readMarker(file)
	if err != nil {
		return Generation{}, err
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
func (d Dir) HasChanged(vol state.Volume, id Identity) bool {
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
