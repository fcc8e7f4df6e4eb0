package blob

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// This file removes the laid-out files and directories that no task needs. A rollback lays them out again.

// TrackUse sets the function that returns the digests which tasks mount or are about to, or nil while they are unknown.
// Without it, only [Store.GC] removes what was laid out.
func (s *Store) TrackUse(mounted func() map[string]bool) {
	s.trees.Lock()
	defer s.trees.Unlock()
	s.mounted = mounted
}

// unusedLayouts returns a test that holds while s.trees stays locked, because a new task has to wait for that lock.
func (s *Store) unusedLayouts() func(digest string) bool {
	var mounted map[string]bool
	if s.mounted != nil {
		mounted = s.mounted()
	}
	return func(digest string) bool { return mounted != nil && !mounted[digest] }
}

// Reclaimable returns how many bytes [Store.Reclaim] frees if it keeps no spares.
func (s *Store) Reclaimable() (int64, error) {
	s.trees.Lock()
	unused, err := s.listUnused()
	s.trees.Unlock()
	own, _ := s.measure(unused...)
	return own, err
}

// Reclaim removes the layouts that no task needs. With keepSpares, a directory stays if it shares most of its bytes with
// another, because it makes the next change cheap.
func (s *Store) Reclaim(keepSpares bool) error {
	s.trees.Lock()
	defer s.trees.Unlock()
	unused, err := s.listUnused()
	for _, dir := range unused {
		if own, shared := s.measure(dir); !keepSpares || own >= shared {
			err = errors.Join(err, s.removeAll(dir)) // what remains after a failure is repaired before its next use
		}
	}
	return err
}

func (s *Store) listUnused() (unused []string, errs error) {
	isUnused := s.unusedLayouts()
	for _, kind := range []string{treesDir, filesDir} {
		dirs, err := s.kept(kind)
		errs = errors.Join(errs, err)
		for digest, dir := range dirs {
			if isUnused(digest) {
				unused = append(unused, dir)
			}
		}
	}
	return unused, errs
}

// measure returns the allocated bytes of the files that only these directories have, and of those with further links.
func (s *Store) measure(dirs ...string) (own, shared int64) {
	links := map[uint64]int{}
	for _, dir := range dirs {
		// What cannot be read counts as nothing.
		_ = filepath.Walk(filepath.Join(s.opts.Dir, dir), func(_ string, info fs.FileInfo, err error) error {
			if err != nil || info.IsDir() {
				return err
			}
			inode, linkCount, size := allocationOf(info)
			links[inode]++
			if links[inode] == 1 {
				shared += size
			}
			if links[inode] == linkCount {
				shared -= size
				own += size
				delete(links, inode)
			}
			return nil
		})
	}
	return own, shared
}
