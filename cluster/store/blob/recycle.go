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
// mounts, so two directories alternate. No file has a second link: programs such as cron refuse one that has.

// sampleSize is how many files are looked for in each directory, to find an earlier version.
const sampleSize = 8

// findSpare returns the unused directory, among those of the same owner, that is best to make a listing from.
func (s *Store) findSpare(unused []layout, next layout, list []manifest.ListingEntry) (spare layout, found bool) {
	best := 0.5
	var bestTime time.Time
	for _, other := range unused {
		// A much longer listing belongs to another mount, which would lose its own spare.
		if other.kind != treesDir || other.owner != next.owner || s.sizeOf(other.digest) > 2*s.sizeOf(next.digest) {
			continue
		}
		info, err := s.root.Lstat(other.dir())
		if err != nil {
			continue
		}
		score := sampledShare(filepath.Join(s.opts.Dir, other.dir()), list)
		if isNewerTie := found && score == best && info.ModTime().After(bestTime); score > best || isNewerTie {
			spare = other
			found = true
			best = score
			bestTime = info.ModTime()
		}
	}
	return spare, found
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
