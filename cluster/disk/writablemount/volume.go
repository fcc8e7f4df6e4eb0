package writablemount

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The directory with all copies of a path is a volume. This file has what operations on that volume need.

// recordedFile exists once the directory has had a volume record.
const recordedFile = "recorded"

// Volume returns the record of the path's copies on a node.
func (k Key) Volume(node string) state.Volume {
	kind := manifest.Mount{Checkout: true, Dir: k.IsDir}.VolumeKind()
	return state.Volume{Kind: kind, Name: k.Stack + "/" + k.Source, Stack: k.Stack, Node: node, Own: true}
}

// KeyOf is the inverse of [Key.Volume].
func KeyOf(vol state.Volume) Key {
	stack, source, _ := strings.Cut(vol.Name, "/")
	return Key{Stack: stack, Source: source, IsDir: vol.Kind == manifest.VolumeWorkCopy}
}

// MarkRecorded sets [Status.WasRecorded].
func (s *Store) MarkRecorded(k Key) error {
	return os.WriteFile(filepath.Join(s.dirOf(k), recordedFile), nil, 0o600)
}

// Inspect describes a mounted path, with one written file at most. The result has no Path if there is no copy.
func (s *Store) Inspect(k Key) (Status, error) {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	if err != nil || len(copies) == 0 {
		return Status{}, err
	}
	return describe(copies, 1)
}

// Claim prepares a restored directory, which may come from another stack, for a volume. It returns what to put in that
// volume's place: only the files, if the path has become a data directory.
func Claim(dir string, vol state.Volume, team string) (string, error) {
	copies, unlock, err := new(Store).open(dir)
	defer unlock()
	if err != nil {
		return "", err
	}
	for _, c := range copies {
		c.Stack = vol.Stack
		c.Team = team
		c.Tasks = map[string]bool{}
		if err := c.save(); err != nil {
			return "", err
		}
	}
	if vol.Kind.IsWorkCopy() {
		return dir, nil
	}
	if len(copies) == 0 {
		return "", errors.New("the snapshot has no files for it")
	}
	last := copies[len(copies)-1]
	for _, c := range copies[:len(copies)-1] {
		if err := last.absorb(c); err != nil {
			return "", err
		}
	}
	return last.mountPath(), nil
}

// Reset gives the committed files their content from Git again, and returns how many differed. What was written to
// them is set aside.
func (s *Store) Reset(k Key, tasks Tasks) (count int, err error) {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	if err != nil {
		return 0, err
	}
	for _, c := range copies {
		v, isUsed := tasks.Newest(slices.Collect(maps.Keys(c.Tasks)))
		if !isUsed || v.Digest != c.Digest {
			return count, fmt.Errorf("%s is being updated, or no task mounts it; try again when its service runs", k.Source)
		}
		written, err := c.written(len(c.Files))
		if err != nil {
			return count, err
		}
		for _, name := range c.editedAmong(written) {
			delete(c.Files, name) // the update then adds it
			count++
		}
		v.IsRollback = false
		c.aside = resetDir
		if err := c.update(v); err != nil {
			return count, err
		}
	}
	return count, nil
}
