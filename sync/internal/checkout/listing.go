package checkout

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// listing collects the files of one directory, in the order of their names.
type listing struct {
	tree    *Tree
	top     string
	entries []manifest.ListingEntry
	blobs   map[string]manifest.BlobRef
	omitted []manifest.Problem
	bytes   int64
	skip    func(name string, isDir bool) bool // may be nil
}

func (w *listing) walk(dir string) error {
	list, err := w.tree.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, WithoutPath(err))
	}
	types := make(map[string]fs.FileMode, len(list))
	names := make([]string, 0, len(list))
	for _, e := range list {
		types[e.Name()] = e.Type()
		names = append(names, e.Name())
	}
	for name := range w.tree.links[dir] {
		types[name] = fs.ModeSymlink
		names = append(names, name)
	}
	slices.Sort(names)
	for _, base := range slices.Compact(names) {
		name, kind := path.Join(dir, base), types[base]
		switch {
		case base == ".git", w.skip != nil && w.skip(name, kind.IsDir()):
		// This occurs only in a work tree. The checkout of its commit lacks such entries too.
		case !utf8.ValidString(base) || strings.ContainsRune(base, '\\') || strings.ContainsFunc(base, unicode.IsControl):
			w.omit(ruleName, strconv.Quote(name), "the name has a backslash, a control character or invalid UTF-8; rename it")
		case kind.IsDir():
			err = w.walk(name)
		case kind&fs.ModeSymlink != 0:
			err = w.link(name)
		default:
			err = w.file(name, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *listing) omit(rule, name, why string) {
	w.omitted = append(w.omitted, manifest.Problem{Rule: rule, File: name, Message: why})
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

func (w *listing) file(name, resolved string) error {
	entry, err := w.tree.hashResolved(name, resolved)
	if err != nil {
		return err
	}
	if w.bytes += entry.Size; w.bytes > w.tree.Limits.ContentSize {
		return LimitError{fmt.Sprintf("directory %s has more than %s; mount a smaller one, or put the files into an image",
			w.top, manifest.Bytes(w.tree.Limits.ContentSize))}
	}
	if w.tree.hashed[resolved].isGitCrypt {
		w.omit(gitCryptRule, name, "it "+gitCryptAdvice) // the ciphertext stays, as in a locked checkout
	}
	w.blobs[entry.Digest] = manifest.BlobRef{Path: name, Size: entry.Size}
	entry.Path = w.relative(name)
	return w.add(entry)
}

// link copies a file that is elsewhere in the repository, and keeps any other symbolic link as it is. Only containers
// follow those.
func (w *listing) link(name string) error {
	target, isOmitted := w.tree.links[path.Dir(name)][path.Base(name)]
	if !isOmitted {
		var err error
		if target, err = os.Readlink(w.tree.Abs(name)); err != nil {
			return fmt.Errorf("read link %s: %w", name, WithoutPath(err))
		}
		if resolved, err := w.tree.Resolve(name); err == nil && !filepath.IsAbs(target) && !manifest.IsWithin(resolved, w.top) {
			if info, err := w.tree.Stat(name); err == nil && !info.IsDir() {
				return w.file(name, resolved)
			}
		}
	}
	return w.add(manifest.ListingEntry{Path: w.relative(name), Link: filepath.ToSlash(target)})
}

// store adds the listing itself to the blobs and returns its digest.
func (w *listing) store() string {
	data := manifest.Canonical(w.entries)
	d := Digest(data)
	w.blobs[d] = manifest.BlobRef{Data: data, Size: int64(len(data))}
	return d
}
