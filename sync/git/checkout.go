package git

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
)

// Checkout is the files of one commit in a directory. The files are read-only, and Dir is valid only during the visit.
type Checkout struct {
	Dir    string // absolute path of the root of the tree (not of Spec.Path)
	Ref    string // the branch or tag it was found under, "main"
	Commit string // the commit's ID, hex
	Tree   string // the root tree's ID, hex
	Signer string // the signer, as named in the list of signers; "" when nothing was verified
	// Problems are the entries that are missing or incomplete, sorted by path.
	Problems []Problem

	list     *listing
	store    *Store
	spec     *Spec
	worktree string // key of the work tree
	demand   *demand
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
	ProblemCollision ProblemKind = "collision" // differs from another name only by case; not on Linux, where both are written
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

// blobHash returns a hash that computes the object ID of a blob of this size.
func blobHash(size int64) hash.Hash {
	h := sha1.New()
	fmt.Fprintf(h, "blob %d\x00", size)
	return h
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
	if err == nil {
		err = f.Chmod(perm)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if n != e.Size || hex.EncodeToString(h.Sum(nil)) != e.ID {
		return fail(Corrupt, fmt.Sprintf("file %q does not match its object ID", printable(e.Path, 200)), hintFsck)
	}
	e.LFS = e.Size < 1024 && bytes.HasPrefix(start.buf, lfsStart)
	return nil
}
