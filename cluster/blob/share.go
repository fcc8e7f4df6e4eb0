package blob

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets a new version of a directory cost only what changed. It takes over an earlier version that no task
// mounts, so two directories alternate. If all are mounted, it shares their unchanged files through hard links.
//
// A shared file is never given other content: containers mount these directories read-only, a writable mount gets a
// copy, and a changed file is replaced.

// sampleSize is how many files are looked for in each directory, to find an earlier version.
const sampleSize = 8

// earlierTree is a laid-out directory with the entries that it should have.
type earlierTree struct {
	dir     string
	entries map[string]manifest.ListingEntry
	isSpare bool // it is unused and has most of the new version's files
}

// findEarlierTree returns the best directory to start a listing from. It has no entries if there is none.
func (s *Store) findEarlierTree(digest string, list []manifest.ListingEntry) earlierTree {
	trees, _ := s.kept(treesDir) // without an earlier version, every file is copied
	isUnused := s.unusedLayouts()
	var earlier earlierTree
	var best string
	var bestScore float64
	var bestTime time.Time
	for other, dir := range trees {
		info, err := s.root.Lstat(dir)
		score := sampledShare(filepath.Join(s.opts.Dir, dir), list)
		if err != nil || score == 0 {
			continue
		}
		// A much longer listing belongs to another mount, which would lose its own spare.
		isSpare := isUnused(other) && score > 0.5 && s.sizeOf(other) <= 2*s.sizeOf(digest)
		if isSpare {
			score++
		}
		if isNewerTie := score == bestScore && info.ModTime().After(bestTime); score > bestScore || isNewerTie {
			earlier = earlierTree{dir: dir, isSpare: isSpare}
			best = other
			bestScore = score
			bestTime = info.ModTime()
		}
	}
	entries, _ := s.ReadListing(best)
	earlier.entries = make(map[string]manifest.ListingEntry, len(entries))
	for _, e := range entries {
		earlier.entries[e.Path] = e
	}
	return earlier
}

// sampledShare estimates the share of a listing's paths that exist in a directory.
func sampledShare(dir string, list []manifest.ListingEntry) float64 {
	var found, tried float64
	for i := 0; i < len(list); i += 1 + len(list)/sampleSize {
		tried++
		if _, err := os.Lstat(filepath.Join(dir, list[i].Path)); err == nil {
			found++
		}
	}
	return found / max(tried, 1)
}

// share links a file of the earlier version into dir, unless it differs or was edited on the node.
func (s *Store) share(earlier earlierTree, dir string, e manifest.ListingEntry) bool {
	if earlier.isSpare || earlier.entries[e.Path] != e {
		return false
	}
	from := path.Join(earlier.dir, e.Path)
	info, err := s.root.Lstat(from)
	if err != nil || !isAsWritten(filepath.Join(s.opts.Dir, from), info, e) {
		return false
	}
	return s.root.Link(from, path.Join(dir, e.Path)) == nil
}

// recycling removes from a spare directory whatever the new version lacks or has with other content.
type recycling struct {
	wanted  map[string]manifest.ListingEntry // the entries of both versions that have not been found yet
	changed map[string]bool                  // directories that have lost an entry
}

// strip returns how many entries remain in a directory.
func (r recycling) strip(root *os.Root, dir string) (remaining int, err error) {
	f, err := root.Open(dir)
	if err != nil {
		return 0, err
	}
	infos, err := f.Readdir(0)
	if err := errors.Join(err, f.Close()); err != nil {
		return 0, err
	}
	for _, info := range infos {
		name := path.Join(dir, info.Name())
		e, stays := r.wanted[name]
		if info.Mode() == fs.ModeDir|0o755 {
			below, err := r.strip(root, name)
			if err != nil {
				return 0, err
			}
			stays = below > 0
		} else {
			stays = stays && isAsWritten(root.Name()+"/"+name, info, e)
		}
		if stays {
			remaining++
			delete(r.wanted, name)
			continue
		}
		if err := root.RemoveAll(name); err != nil {
			return 0, err
		}
		delete(r.changed, name)
		r.changed[dir] = true
	}
	return remaining, nil
}
