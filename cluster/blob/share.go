package blob

import (
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets a new directory share its unchanged files with an earlier version, through hard links. Containers
// mount these directories read-only; a writable mount gets a copy.

// sampleSize is how many files are looked for in each directory, to find the earlier version.
const sampleSize = 8

// earlierTree is a laid-out directory with the entries that it should have.
type earlierTree struct {
	dir     string
	entries map[string]manifest.ListingEntry
}

// findEarlierTree returns the newest of the directories that resemble a listing most. It has no entries if none does.
func (s *Store) findEarlierTree(list []manifest.ListingEntry) earlierTree {
	trees, _ := s.kept(treesDir) // without an earlier version, every file is copied
	var best string
	var bestScore int
	var bestTime time.Time
	for digest, dir := range trees {
		info, err := s.root.Lstat(dir)
		score := countSampled(filepath.Join(s.opts.Dir, dir), list)
		if err == nil && score > 0 && (score > bestScore || score == bestScore && info.ModTime().After(bestTime)) {
			best = digest
			bestScore = score
			bestTime = info.ModTime()
		}
	}
	earlier := earlierTree{dir: trees[best], entries: map[string]manifest.ListingEntry{}}
	entries, _ := s.ReadListing(best)
	for _, e := range entries {
		earlier.entries[e.Path] = e
	}
	return earlier
}

// countSampled returns how many files of a sample of the listing exist in a directory.
func countSampled(dir string, list []manifest.ListingEntry) (found int) {
	for i := 0; i < len(list); i += 1 + len(list)/sampleSize {
		if _, err := os.Lstat(filepath.Join(dir, list[i].Path)); err == nil {
			found++
		}
	}
	return found
}

// share links a file of the earlier version into dir, unless it differs or was edited on the node.
func (s *Store) share(earlier earlierTree, dir string, e manifest.ListingEntry) bool {
	if e.Link != "" || earlier.entries[e.Path] != e {
		return false
	}
	from := path.Join(earlier.dir, e.Path)
	info, err := s.root.Lstat(from)
	if err != nil || info.Mode() != modeOf(e) || !hasContent(filepath.Join(s.opts.Dir, from), e.Digest, info.Size()) {
		return false
	}
	to := path.Join(dir, e.Path)
	return s.root.MkdirAll(path.Dir(to), 0o755) == nil && s.root.Link(from, to) == nil
}
