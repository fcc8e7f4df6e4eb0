package blob

import (
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxHashed is the size above which a laid-out file is compared only by its size.
const maxHashed = 16 << 20

// Edit is a mounted file that was changed, removed or added on the node.
type Edit struct {
	Path   string // relative to the mounted directory; empty for a mounted file
	Digest string // of its content in Git; empty for a link or an added file
}

// Edits compares the file or directory at path with the content that it was laid out from.
func (s *Store) Edits(path, digest string, isDir bool) (edits []Edit, err error) {
	if !isDir {
		if !s.isIntact(path, manifest.ListingEntry{Digest: digest}) {
			edits = []Edit{{Digest: digest}}
		}
		return edits, nil
	}
	list, err := s.ReadListing(digest)
	if err != nil {
		return nil, err
	}
	for _, e := range s.differingEntries(path, list) {
		edits = append(edits, Edit{e.Path, e.Digest})
	}
	return edits, nil
}

// differingEntries returns the added files of a directory, and then the entries that it lacks or that differ. Empty
// additions do not count, because they may be mount points.
func (s *Store) differingEntries(dir string, list []manifest.ListingEntry) []manifest.ListingEntry {
	var added, changed []manifest.ListingEntry
	listed := map[string]bool{}
	for _, e := range list {
		listed[e.Path] = true
		if !s.isIntact(filepath.Join(dir, e.Path), e) {
			changed = append(changed, e)
		}
	}
	// What cannot be read and is listed has been found above.
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !listed[name] {
			if info, err := d.Info(); err == nil && info.Size() > 0 {
				added = append(added, manifest.ListingEntry{Path: name})
			}
		}
		return nil
	})
	return append(added, changed...)
}

func (s *Store) isIntact(path string, want manifest.ListingEntry) bool {
	if want.Link != "" {
		target, _ := os.Readlink(path)
		return target == want.Link
	}
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	if hasStamp(info, want) {
		return true
	}
	if at, err := place(want.Digest); err == nil && info.Size() > maxHashed {
		if stored, err := s.root.Stat(at); err == nil {
			return stored.Size() == info.Size()
		}
	}
	return hasContent(path, want.Digest, info.Size())
}

// stamped returns the modification time for a file that was just written: its second, with nanoseconds taken from the
// digest. Any later write loses them, so an unedited file is recognized without reading it.
func stamped(written time.Time, digest string) time.Time {
	bits, _ := strconv.ParseInt(digest[len(digest)-7:], 16, 64)
	return time.Unix(written.Unix(), bits+1) // never 0, which a file system with whole seconds has
}

// stampDelay is the longest time from the second of a stamp until it is set. A file whose inode changed later may have
// been edited by a program that restores modification times.
const stampDelay = 2 * time.Second

func hasStamp(info fs.FileInfo, e manifest.ListingEntry) bool {
	second := info.ModTime().Truncate(time.Second)
	isUntouched := fileinfo.Changed(info).Sub(second) < stampDelay
	return e.Size > 0 && info.Size() == e.Size && isUntouched && info.ModTime().Equal(stamped(second, e.Digest))
}

// isAsWritten reports whether a file still has the content and mode that it was laid out with. One without a stamp, as
// from an earlier release, is read and gets one.
func isAsWritten(path string, info fs.FileInfo, e manifest.ListingEntry) bool {
	switch {
	case e.Link != "" || info.Mode() != modeOf(e):
		return false
	case hasStamp(info, e):
		return true
	}
	return hasContent(path, e.Digest, info.Size()) && os.Chtimes(path, time.Time{}, stamped(time.Now(), e.Digest)) == nil
}

// hasContent reports whether a file of a known size has a digest.
func hasContent(path, digest string, size int64) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a container may have swapped it for a pipe
	if err != nil {
		return false
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, io.LimitReader(f, size+1))
	return err == nil && digestOf(sum) == digest
}

// repair undoes the edits of a laid-out directory.
func (s *Store) repair(dir string, list []manifest.ListingEntry) error {
	differing := s.differingEntries(dir, list)
	if len(differing) == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, e := range differing {
		if info, statErr := root.Lstat(e.Path); statErr == nil && info.Mode().IsRegular() && e.Digest != "" {
			err = s.overwrite(root, e)
		} else if err = root.RemoveAll(e.Path); err == nil && e.Digest+e.Link != "" {
			err = makeDir(root, filepath.Dir(e.Path), map[string]bool{})
			if err == nil {
				err = s.place(root, e)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// overwrite keeps the inode, so that the containers that have it mounted see the repair.
func (s *Store) overwrite(root *os.Root, e manifest.ListingEntry) error {
	r, err := s.Open(e.Digest)
	if err != nil {
		return err
	}
	defer r.Close()
	f, err := root.OpenFile(e.Path, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = f.ReadFrom(r)
	return errors.Join(err, f.Close())
}
