package compose

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rules of entries that a checkout does not have as they were committed.
const (
	ruleLFS       = manifest.RuleTree + "lfs"
	ruleSubmodule = manifest.RuleTree + "submodule"
	ruleTooLarge  = manifest.RuleTree + "too-large"
)

const raiseFileSize = "raise --max-file-size, or move the file into an image or a volume"

// placeholders are the files that people commit to keep an otherwise empty directory in Git.
var placeholders = []string{".gitkeep", ".keep", ".gitignore"}

// content is a mounted file, or a mounted directory as a listing of its files.
type content struct {
	digest string
	dir    bool
	blobs  map[string]manifest.BlobRef
	// formerDigest is the listing as earlier versions built it. They dropped the leading dot of
	// top-level names when the repository root was mounted.
	formerDigest string

	onlyPlaceholders bool
	hasSubdirs       bool
	omitted          []manifest.Problem // entries that are missing without making the mount unusable
	err              error
}

// content hashes a path of the commit to be mounted. Each path is read once per rendering.
func (t *checkout) content(rel string) (content, error) {
	got, known := t.contents[rel]
	if !known {
		var err error
		got, err = t.readContent(rel)
		got.err = err
		t.contents[rel] = got
	}
	return got, got.err
}

func (t *checkout) readContent(rel string) (content, error) {
	real, err := t.resolve(rel)
	if errors.Is(err, errOutside) {
		return content{}, err
	}
	if err != nil {
		real = rel
	}
	omitted, unusable := t.omittedAround(real, nil)
	if err := cmp.Or(unusable, err); err != nil {
		return content{}, err
	}
	info, err := t.stat(rel)
	if err != nil {
		return content{}, err
	}
	if !info.IsDir() {
		file, err := t.hashFile(rel)
		blobs := map[string]manifest.BlobRef{file.Digest: {Path: rel, Size: file.Size}}
		return content{digest: file.Digest, formerDigest: file.Digest, blobs: blobs}, err
	}
	w := listing{tree: t, top: real, blobs: map[string]manifest.BlobRef{}}
	if err := w.walk(real); err != nil {
		return content{}, err
	}
	out := content{digest: w.store(), dir: true, blobs: w.blobs, omitted: omitted, onlyPlaceholders: len(omitted) == 0}
	for _, e := range w.entries {
		out.onlyPlaceholders = out.onlyPlaceholders && slices.Contains(placeholders, path.Base(e.Path))
		out.hasSubdirs = out.hasSubdirs || strings.Contains(e.Path, "/")
	}
	if out.formerDigest = out.digest; real == "." {
		for i := range w.entries {
			w.entries[i].Path = strings.TrimPrefix(w.entries[i].Path, ".")
		}
		out.formerDigest = w.store()
	}
	return out, nil
}

// unusableError is an entry of the commit whose real content is not available.
type unusableError struct{ rule, message string }

func (e unusableError) Error() string { return e.message }

// omittedAround returns the omitted entries at, above or below a path. Submodules and oversized files
// are an error, and so are LFS files that could not be fetched. skip may be nil.
func (t *checkout) omittedAround(rel string, skip func(name string, isDir bool) bool) ([]manifest.Problem, error) {
	var out []manifest.Problem
	var unusable error
	for _, p := range t.omitted {
		isBelow := isWithin(p.File, rel) && (skip == nil || !skip(p.File, false))
		if !isBelow && !isWithin(rel, p.File) {
			continue
		}
		t.note(p.File) // has it fetched; see Options.Hash
		switch p.Rule {
		case ruleSubmodule, ruleLFS:
			unusable = cmp.Or[error](unusable, unusableError{p.Rule, p.File + ": " + p.Message})
		case ruleTooLarge:
			unusable = cmp.Or(unusable, t.fileTooLarge(p.File))
		default:
			out = append(out, p)
		}
	}
	return out, unusable
}

func isWithin(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}

var submodulePath = regexp.MustCompile(`(?m)^[ \t]*path[ \t]*=[ \t]*"?([^"\r\n]+)`)

// submodules lists the submodules of a work tree that are not checked out.
func (t *checkout) submodules() []manifest.Problem {
	data, _ := t.read(".gitmodules") // without the file there are none
	var out []manifest.Problem
	for _, m := range submodulePath.FindAllSubmatch(data, -1) {
		dir, err := t.resolve(strings.TrimSpace(string(m[1])))
		if err != nil || dir == "." {
			continue
		}
		if list, err := os.ReadDir(t.abs(dir)); err == nil && len(list) == 0 {
			out = append(out, manifest.Problem{Rule: ruleSubmodule, File: dir,
				Message: "the submodule is not checked out; run `git submodule update --init --recursive`"})
		}
	}
	return out
}

// maxPointer is the size that every Git LFS pointer stays below.
const maxPointer = 1024

// checkPointer refuses a Git LFS pointer, given at least the first maxPointer bytes of a file.
func checkPointer(rel string, head []byte) error {
	if len(head) < maxPointer && bytes.HasPrefix(head, []byte("version https://git-lfs.github.com/spec/")) {
		return unusableError{ruleLFS, rel + " is a Git LFS pointer whose object is missing; " +
			"run `git lfs pull` in a work tree, or see the source's notices in `gitopsctl status`"}
	}
	return nil
}

func (t *checkout) fileTooLarge(rel string) error {
	return tooBig{fmt.Sprintf("%s exceeds the limit of %s for a mounted file; %s",
		rel, manifest.Bytes(t.limits.MountedFileSize), raiseFileSize)}
}

// hashFile streams a file through SHA-256. The entry has no path.
func (t *checkout) hashFile(rel string) (manifest.ListingEntry, error) {
	real, err := t.resolve(rel)
	entry, known := t.hashed[real]
	if err != nil || known {
		return entry, err
	}
	f, info, err := t.open(rel)
	if err != nil {
		return entry, err
	}
	defer f.Close()
	entry.Exec = info.Mode()&0o100 != 0
	sum, buf := sha256.New(), make([]byte, min(info.Size()+maxPointer, 256<<10))
	for n := len(buf); n == len(buf); {
		n, err = io.ReadFull(f, buf)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return entry, fmt.Errorf("read %s: %w", rel, bare(err))
		}
		sum.Write(buf[:n])
		t.noteCiphertext(real, buf[:n])
		// A file of a work tree can grow while it is read.
		if entry.Size += int64(n); max(entry.Size, info.Size()) > t.limits.MountedFileSize {
			return entry, t.fileTooLarge(rel)
		}
		if err := t.canceled(); err != nil {
			return entry, err
		}
	}
	if err := checkPointer(rel, buf[:min(entry.Size, maxPointer)]); err != nil {
		return entry, err
	}
	entry.Digest = "sha256:" + hex.EncodeToString(sum.Sum(nil))
	t.hashed[real] = entry
	return entry, nil
}

// listing collects the files of one directory, in the order of their names.
type listing struct {
	tree    *checkout
	top     string
	entries []manifest.ListingEntry
	blobs   map[string]manifest.BlobRef
	bytes   int64
	skip    func(name string, isDir bool) bool // may be nil
}

func (w *listing) walk(dir string) error {
	list, err := w.tree.readDir(dir)
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, bare(err))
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
	if len(w.entries) == w.tree.limits.ContentFiles {
		return tooBig{fmt.Sprintf("directory %s has more than %d files; mount a smaller one, "+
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
	if w.bytes += entry.Size; w.bytes > w.tree.limits.ContentSize {
		return tooBig{fmt.Sprintf("directory %s has more than %s; mount a smaller one, or put the files into an image",
			w.top, manifest.Bytes(w.tree.limits.ContentSize))}
	}
	w.blobs[entry.Digest] = manifest.BlobRef{Path: name, Size: entry.Size}
	entry.Path = w.relative(name)
	return w.add(entry)
}

// link keeps a symbolic link within the mounted directory, and copies a target elsewhere in the repository.
func (w *listing) link(name string) error {
	real, err := w.tree.resolve(name)
	if err != nil {
		return err
	}
	if real == w.top || strings.HasPrefix(real, w.top+"/") || w.top == "." {
		target, err := os.Readlink(w.tree.abs(name))
		if err != nil {
			return fmt.Errorf("read link %s: %w", name, bare(err))
		}
		if filepath.IsAbs(target) {
			return fmt.Errorf("symbolic link %s is absolute; make it relative: %w", name, errOutside)
		}
		return w.add(manifest.ListingEntry{Path: w.relative(name), Link: filepath.ToSlash(target)})
	}
	if info, err := w.tree.stat(name); err != nil {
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
	d := digest(data)
	w.blobs[d] = manifest.BlobRef{Data: data, Size: int64(len(data))}
	return d
}
