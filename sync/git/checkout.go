package git

import (
	"bytes"
	"context"
	"crypto/sha1"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
)

// Checkout is the files of one commit in a directory. The files are read-only and never change, and they stay until
// Prune is called without their Tree. For a Checkout of [Store.Visit], Dir is valid only during the visit.
type Checkout struct {
	Dir     string    // absolute path of the root of the tree (not of Spec.Path)
	Ref     string    // the branch or tag it was found under, "main"
	Commit  string    // the commit's ID, hex
	Tree    string    // the root tree's ID, hex; it names Dir
	Author  string    // "Name <mail>", safe to print
	Subject string    // first line of the message, safe to print
	When    time.Time // the committer's date
	Signer  string    // the signer, as named in the list of signers; "" when nothing was verified
	// Problems are the entries that are missing or incomplete, sorted by path.
	Problems []Problem

	list     *listing
	store    *Store
	spec     *Spec
	worktree string  // key of the work tree; "" for an immutable checkout
	demand   *demand // nil for an immutable checkout
}

// Problem is an entry of a commit that is not in the checkout, or is there only as an LFS pointer.
type Problem struct {
	Path string      // relative to the root of the tree, safe to print
	Kind ProblemKind // the class, for callers that branch
	Text string      // the problem and a hint
}

// ProblemKind is the class of a Problem. Its text is a stable, documented ID.
type ProblemKind string

// The classes of Problem.
const (
	ProblemSymlink   ProblemKind = "symlink"   // absolute, leaving the tree, dangling or looping; not written
	ProblemSubmodule ProblemKind = "submodule" // mode 160000; not written until it is fetched
	ProblemCollision ProblemKind = "collision" // differs from another name only by case; neither is written
	ProblemLFS       ProblemKind = "lfs"       // a Git LFS pointer; written in place of the file
	ProblemTooLarge  ProblemKind = "too-large" // over Limits.File; not written
	ProblemName      ProblemKind = "name"      // control characters, a backslash, not UTF-8, too long; not written
)

// Hash returns the object ID of a file or directory, with the suffix x for an executable file, or false if the commit
// has no such path. The root is "". A path that has a hash but is not on disk is among the Problems. Two paths with the
// same hash have the same content, names, links and executable bits, so they render alike. It costs one binary search.
// Calling it for a submodule or an LFS pointer requests that; see [Checkout.FetchRequested].
func (c *Checkout) Hash(p string) (string, bool) {
	p = strings.TrimPrefix(path.Clean("/"+p), "/")
	if c.list == nil {
		return "", false
	}
	e, ok := c.list.find(p)
	failure := c.request(p, e)
	switch {
	case !ok:
		return "", false
	case e.Mode == modeExec:
		return e.ID + e.Object.OID + failure + "x", true // Git keeps the bit in the directory
	}
	return e.ID + e.Object.OID + failure, true
}

// The files of a tree are in checkouts/<tree>/files, and its listing is in checkouts/<tree>/index. One rename publishes
// both, so a checkout is never partial.
const (
	filesName   = "files"
	indexName   = "index"
	checkoutTmp = ".incoming-"
	indexFormat = 2
)

// checkoutIndex is the content of an index file.
type checkoutIndex struct {
	Format   int
	Limits   Limits // that the tree was validated with; other limits invalidate the checkout
	Entries  []entry
	Problems []Problem
}

// checkoutCache is the directory of checkouts, by tree ID.
type checkoutCache struct {
	root     *os.Root
	dir      string
	limits   Limits
	verified map[string]bool // trees that this process has written or verified
}

// open returns the listing of a cached tree. A tree from an earlier process is verified once against its index, because
// a power cut can leave files without their content. A damaged tree is removed.
func (s *checkoutCache) open(tree string) (*listing, bool) {
	raw, err := s.root.ReadFile(path.Join(tree, indexName))
	if err != nil {
		s.remove(tree)
		return nil, false
	}
	var idx checkoutIndex
	if err := json.Unmarshal(raw, &idx); err != nil || idx.Format != indexFormat || idx.Limits != s.limits {
		s.remove(tree)
		return nil, false
	}
	l := &listing{Entries: idx.Entries, Problems: idx.Problems}
	if !s.verified[tree] {
		if !s.isIntact(tree, l) {
			s.remove(tree)
			return nil, false
		}
		s.verified[tree] = true
	}
	return l, true
}

// isIntact reports whether every entry of a cached tree matches its listing.
func (s *checkoutCache) isIntact(tree string, l *listing) bool {
	for _, e := range l.Entries {
		if e.Absent {
			continue
		}
		name := path.Join(tree, filesName, e.Path)
		switch e.Mode {
		case modeDir:
			if st, err := s.root.Lstat(name); err != nil || !st.IsDir() {
				return false
			}
		case modeLink:
			if to, err := s.root.Readlink(name); err != nil || to != e.Target {
				return false
			}
		default:
			if !s.isFileIntact(name, e) {
				return false
			}
		}
	}
	return true
}

func (s *checkoutCache) isFileIntact(name string, e entry) bool {
	st, err := s.root.Lstat(name)
	if err != nil || !st.Mode().IsRegular() || st.Size() != e.Size {
		return false
	}
	f, err := s.root.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	h := blobHash(e.Size)
	_, err = io.Copy(h, f)
	return err == nil && hex.EncodeToString(h.Sum(nil)) == e.ID
}

// blobHash returns a hash that computes the object ID of a blob of this size.
func blobHash(size int64) hash.Hash {
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", size)
	return h
}

func (s *checkoutCache) remove(tree string) {
	delete(s.verified, tree)
	_ = s.root.RemoveAll(tree)
}

// previous is an earlier tree whose listing and files may be reused.
type previous struct {
	tree string
	list *listing
}

// write adds the files of l to the cache as tree. A file that is unchanged since prev becomes a hard link, which is
// safe because neither is ever modified.
func (s *checkoutCache) write(ctx context.Context, objects *objectStore, tree string, l *listing, prev *previous) (err error) {
	tmp := checkoutTmp + tree
	_ = s.root.RemoveAll(tmp)
	defer func() {
		if err != nil {
			_ = s.root.RemoveAll(tmp)
			var own *Error
			if !errors.As(err, &own) && ctx.Err() == nil {
				err = fail(StoreFailed, "cannot write the checkout: "+err.Error(),
					"check the free disk space and inodes")
			}
		}
	}()
	if err := s.root.MkdirAll(path.Join(tmp, filesName), 0o755); err != nil {
		return err
	}
	files, err := s.root.OpenRoot(path.Join(tmp, filesName))
	if err != nil {
		return err
	}
	defer files.Close()
	// Entries are sorted by path, so a directory precedes its content. Symbolic links come last, so nothing is written
	// through one.
	for i := range l.Entries {
		e := &l.Entries[i]
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case e.Absent || e.Path == "" || e.Mode == modeLink:
		case e.Mode == modeDir:
			if err := files.Mkdir(e.Path, 0o755); err != nil {
				return err
			}
		default:
			if s.hardLink(tmp, e, prev) {
				break
			}
			if err := writeBlob(files, objects, e); err != nil {
				return err
			}
		}
		if e.LFS {
			l.addProblem(e.Path, ProblemLFS, lfsProblem)
		}
	}
	for _, e := range l.Entries {
		if e.Mode == modeLink && !e.Absent {
			if err := files.Symlink(e.Target, e.Path); err != nil {
				return err
			}
		}
	}
	raw, err := json.Marshal(checkoutIndex{Format: indexFormat, Limits: s.limits, Entries: l.Entries, Problems: l.Problems})
	if err != nil {
		return err
	}
	if err := s.root.WriteFile(path.Join(tmp, indexName), raw, 0o444); err != nil {
		return err
	}
	s.remove(tree)
	if err := s.root.Rename(tmp, tree); err != nil {
		return err
	}
	s.verified[tree] = true
	return nil
}

// hardLink links e to the same file of prev, and reports whether it did. Otherwise, as when a file has too many links,
// the caller writes the content.
func (s *checkoutCache) hardLink(tmp string, e *entry, prev *previous) bool {
	if prev == nil {
		return false
	}
	old, ok := prev.list.find(e.Path)
	if !ok || !isSameOnDisk(old, e) {
		return false
	}
	if s.root.Link(path.Join(prev.tree, filesName, e.Path), path.Join(tmp, filesName, e.Path)) != nil {
		return false
	}
	e.LFS = old.LFS
	return true
}

const lfsProblem = "the file is a Git LFS pointer, whose object is fetched only when a stack uses it"

var lfsStart = []byte("version https://git-lfs.github.com/spec/")

// writeBlob writes one file and verifies its content against its object ID.
func writeBlob(files *os.Root, objects *objectStore, e *entry) error {
	r, err := openBlob(objects, plumbing.NewHash(e.ID))
	if err != nil {
		return err
	}
	defer r.Close()
	perm := fs.FileMode(0o444)
	if e.Mode == modeExec {
		perm = 0o555
	}
	f, err := files.OpenFile(e.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	h := blobHash(e.Size)
	start := &headBuffer{limit: len(lfsStart)}
	n, err := io.Copy(io.MultiWriter(f, h, start), io.LimitReader(r, e.Size+1))
	if err = errors.Join(err, f.Chmod(perm), f.Close()); err != nil {
		return err
	}
	if n != e.Size || hex.EncodeToString(h.Sum(nil)) != e.ID {
		return failPath(Corrupt, e.Path, fmt.Sprintf("file %q does not match its object ID", printable(e.Path, 200)), hintFsck)
	}
	e.LFS = e.Size < 1024 && bytes.HasPrefix(start.buf, lfsStart)
	return nil
}

// prune removes every tree that is not kept, and what an interrupted process left.
func (s *checkoutCache) prune(keep map[string]bool) error {
	dir, err := s.root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		if !keep[name] {
			delete(s.verified, name)
			errs = append(errs, s.root.RemoveAll(name))
		}
	}
	return errors.Join(errs...)
}

// path is the directory of a tree's files.
func (s *checkoutCache) path(tree string) string { return filepath.Join(s.dir, tree, filesName) }
