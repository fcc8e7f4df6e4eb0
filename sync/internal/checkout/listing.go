package checkout

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// listing collects the files of one directory, in the order of their names.
type listing struct {
	tree    *Tree
	top     string
	entries []manifest.ListingEntry
	blobs   map[string]manifest.BlobRef
	bytes   int64
	skip    func(name string, isDir bool) bool // may be nil
}

func (w *listing) walk(dir string) error {
	list, err := w.tree.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, WithoutPath(err))
	}
	for _, e := range list {
		name := path.Join(dir, e.Name())
		switch {
		case e.Name() == ".git", w.skip != nil && w.skip(name, e.IsDir()):
			continue
		case e.IsDir():
			if err := w.walk(name); err != nil {
				return err
			}
		case e.Type()&fs.ModeSymlink != 0:
			if err := w.link(name); err != nil {
				return err
			}
		default:
			if err := w.file(name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *listing) relative(name string) string {
	return strings.TrimPrefix(name, w.top+"/")
}

func (w *listing) add(e manifest.ListingEntry) error {
	if len(w.entries) == w.tree.Limits.ContentFiles {
		return LimitError{fmt.Sprintf("directory %s has more than %d files; mount a smaller one, "+
			"or put the files into an image",
			w.top, len(w.entries))}
	}
	w.entries = append(w.entries, e)
	return nil
}

func (w *listing) file(name string) error {
	entry, err := w.tree.hashFile(name)
	if err != nil {
		return err
	}
	if w.bytes += entry.Size; w.bytes > w.tree.Limits.ContentSize {
		return LimitError{fmt.Sprintf("directory %s has more than %s; mount a smaller one, or put the files into an image",
			w.top, manifest.Bytes(w.tree.Limits.ContentSize))}
	}
	w.blobs[entry.Digest] = manifest.BlobRef{Path: name, Size: entry.Size}
	entry.Path = w.relative(name)
	return w.add(entry)
}

// link keeps a symbolic link within the mounted directory, and copies a target elsewhere in the repository.
func (w *listing) link(name string) error {
	resolved, err := w.tree.Resolve(name)
	if err != nil {
		return err
	}
	if resolved == w.top || strings.HasPrefix(resolved, w.top+"/") || w.top == "." {
		target, err := os.Readlink(w.tree.Abs(name))
		if err != nil {
			return fmt.Errorf("read link %s: %w", name, WithoutPath(err))
		}
		if filepath.IsAbs(target) {
			return fmt.Errorf("symbolic link %s is absolute; make it relative: %w", name, ErrOutside)
		}
		return w.add(manifest.ListingEntry{Path: w.relative(name), Link: filepath.ToSlash(target)})
	}
	if info, err := w.tree.Stat(name); err != nil {
		return err
	} else if info.IsDir() {
		return fmt.Errorf("symbolic link %s points to a directory outside the mount; mount that directory separately",
			name)
	}
	return w.file(name)
}

// store adds the listing itself to the blobs and returns its digest.
func (w *listing) store() string {
	data := manifest.Canonical(w.entries)
	d := Digest(data)
	w.blobs[d] = manifest.BlobRef{Data: data, Size: int64(len(data))}
	return d
}
