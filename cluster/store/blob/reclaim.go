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

// layoutsByUse lists what was laid out. The answer holds while s.trees stays locked, because a new task has to wait for
// that lock.
func (s *Store) layoutsByUse() (used, unused []layout, errs error) {
	var mounted map[string]bool
	if s.mounted != nil {
		mounted = s.mounted()
	}
	for _, kind := range []string{treesDir, filesDir} {
		all, err := s.kept(kind)
		errs = errors.Join(errs, err)
		for _, l := range all {
			if mounted == nil || mounted[l.digest] {
				used = append(used, l)
			} else {
				unused = append(unused, l)
			}
		}
	}
	return used, unused, errs
}

// Reclaimable returns how many bytes [Store.Reclaim] frees if it keeps no spares.
func (s *Store) Reclaimable() (size int64, err error) {
	s.trees.Lock()
	_, unused, err := s.layoutsByUse()
	s.trees.Unlock()
	for _, l := range unused {
		// What cannot be read counts as nothing.
		_ = filepath.Walk(filepath.Join(s.opts.Dir, l.dir()), func(_ string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() {
				size += allocatedSize(info)
			}
			return err
		})
	}
	return size, err
}

// Reclaim removes the layouts that no task needs. With keepSpares, one earlier version of each mounted directory stays,
// because it makes the next change cheap.
func (s *Store) Reclaim(keepSpares bool) error {
	s.trees.Lock()
	defer s.trees.Unlock()
	used, unused, err := s.layoutsByUse()
	isSpare := map[layout]bool{}
	for _, l := range used {
		if keepSpares && l.kind == treesDir && len(unused) > 0 {
			list, _ := s.ReadListing(l.digest) // without one, nothing resembles it
			spare, found := s.findSpare(unused, l, list)
			isSpare[spare] = found
		}
	}
	for _, l := range unused {
		if !isSpare[l] {
			removeErr := s.removeAll(l.dir()) // what remains after a failure is repaired before its next use
			err = errors.Join(err, removeErr)
		}
	}
	return err
}
