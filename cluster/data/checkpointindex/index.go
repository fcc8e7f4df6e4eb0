// Package checkpointindex keeps the index of a node's checkpoints, and of the data that it has set aside.
//
// The data of a copy is in a directory of its own, on the disk that it came from. Its entry is written before that
// directory and removed after it, so that a power cut leaves nothing untracked.
package checkpointindex

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Lifetime is how long a copy is kept.
const Lifetime = 7 * 24 * time.Hour

// DataName is the name of a copy's data in its directory.
const DataName = "old"

// Store is the index below a node's data root.
type Store string

// Entry is a copy in the index.
type Entry struct {
	state.Copy
	// IsPartial is set while the data is being written.
	IsPartial bool `json:"partial,omitempty"`
	// Request lets the next agent repeat a partial checkpoint.
	Request api.CheckpointRequest `json:"request,omitzero"`
	// Attempts counts how often an agent has begun to copy a partial checkpoint, and not returned from that.
	Attempts int `json:"attempts,omitempty"`
}

// Name returns the name of a copy's record.
func Name(c *state.Copy) string { return c.Stack + "/" + fileName(c) }

func fileName(c *state.Copy) string {
	return fmt.Sprintf("%s-%.8s", c.ID, manifest.Hash([]string{string(c.Volume.Kind), c.Volume.Name}))
}

// NewID derives the ID of a copy.
func NewID(from ...any) string { return manifest.Hash(from)[:12] }

// PathIn returns a place for the data of a copy in the work directory below base.
func PathIn(base string, c *state.Copy) string {
	if real, err := filepath.EvalSymlinks(base); err == nil {
		base = real
	}
	return filepath.Join(base, volume.WorkDir, fileName(c), DataName)
}

func (s Store) dir() string { return filepath.Join(string(s), "copies") }

func (s Store) file(c *state.Copy) string { return filepath.Join(s.dir(), fileName(c)+".json") }

// List returns the readable entries, oldest first.
func (s Store) List() (all []Entry) {
	files, _ := os.ReadDir(s.dir()) // it is missing until the first copy
	for _, file := range files {
		name := filepath.Join(s.dir(), file.Name())
		if e, _ := read(name); e.ID != "" && s.file(&e.Copy) == name {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b Entry) int { return a.Created.Compare(b.Created) })
	return all
}

// Load returns the entry of a volume with an ID, or why it cannot be read. A missing or invalid one is the zero value.
func (s Store) Load(id string, vol state.Volume) (Entry, error) {
	return read(s.file(&state.Copy{ID: id, Volume: vol}))
}

func read(file string) (e Entry, err error) {
	data, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return e, err
	}
	if isValid := json.Unmarshal(data, &e) == nil; !isValid {
		e = Entry{}
	}
	return e, nil
}

// Put writes an entry durably.
func (s Store) Put(e Entry) error {
	if err := os.MkdirAll(s.dir(), 0o700); err != nil {
		return err
	}
	if err := renameio.WriteFile(s.file(&e.Copy), manifest.Canonical(e), 0o600, renameio.WithTempDir(s.dir())); err != nil {
		return err
	}
	return durable.Sync(s.dir())
}

// Move renames data to the path of a copy, which must be on the same file system.
func (s Store) Move(from string, c state.Copy) error {
	if err := s.Put(Entry{Copy: c}); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(c.Path), 0o700); err != nil {
		return err
	}
	if err := os.Rename(from, c.Path); err != nil {
		_ = syscall.Rmdir(filepath.Dir(c.Path))
		return errors.Join(err, os.Remove(s.file(&c)))
	}
	return durable.Sync(filepath.Dir(c.Path))
}

// Remove deletes a copy with its entry.
func (s Store) Remove(c *state.Copy) error {
	if err := RemoveData(c); err != nil {
		return err
	}
	return os.RemoveAll(s.file(c))
}

// RemoveData deletes the directory of a copy. It renames the data first, so that a part of it is never restored.
func RemoveData(c *state.Copy) error {
	if c.Path == "" {
		return nil
	}
	dir := filepath.Dir(c.Path)
	if err := volume.CheckUnmounted(dir); err != nil {
		return err
	}
	err := WithPath(c.Path, func(data string) error {
		return cmp.Or(os.Rename(data, data+".deleted"), durable.Sync(filepath.Dir(data)))
	})
	if err == nil || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOSPC) {
		err = WithPath(dir, os.RemoveAll)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if c.Volume.Kind == manifest.MountBind { // leave nothing empty next to a host path
		_ = WithPath(filepath.Dir(dir), syscall.Rmdir)
	}
	return err
}

// WithPath calls f with a name for a path whose parents are no symbolic links, and cannot become ones.
func WithPath(path string, f func(string) error) error {
	parent, err := runtime.OpenReal(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return f(fmt.Sprintf("/proc/self/fd/%d/%s", parent.Fd(), filepath.Base(path)))
}
