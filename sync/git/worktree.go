package git

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/go-git/go-git/v5/plumbing"
)

// Visit fetches the commit of tip, verifies its signature as spec requires, validates its tree and writes its files. No
// file is written before the signature is verified, and a stored commit needs no network. A fault of the whole commit
// is an error; a fault of one path is among the Problems of the Checkout.
//
// The work tree with the given name is updated in place, so a commit costs only what it changes. The files in
// Checkout.Dir are valid until visit returns; [Checkout.Open] also works afterward. Visits under one name run one at a
// time.
func (s *Store) Visit(ctx context.Context, name string, spec Spec, tip Tip, visit func(*Checkout) error) error {
	key := worktreeKey(name)
	unlock, err := s.lock(ctx, key)
	if err != nil {
		return explain(ctx, "fetch "+spec.String(), TimedOut, err, spec.secrets())
	}
	defer unlock()
	c, err := s.fetch(ctx, key, spec, tip)
	if err != nil {
		return err
	}
	return visit(c)
}

func worktreeKey(name string) string {
	sum := sha256.Sum256([]byte(name))
	return "tree-" + hex.EncodeToString(sum[:12])
}

func (s *Store) worktreeDir(key string) string { return filepath.Join(s.dir, "worktrees", key) }

// swapWorktree records what a work tree holds, nil for unknown, and returns the previous record.
func (s *Store) swapWorktree(key string, list *listing) *listing {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.worktrees[key]
	s.worktrees[key] = list
	return old
}

// updateWorktree makes a work tree hold a tree. After a failure or a restart, it is written from scratch.
func (s *Store) updateWorktree(ctx context.Context, key string, from *objectStore, id plumbing.Hash) (*listing, error) {
	dir := s.worktreeDir(key)
	old := s.swapWorktree(key, nil)
	if _, err := os.Stat(dir); err != nil || old == nil {
		old = &listing{}
		if err := os.RemoveAll(dir); err != nil {
			return nil, err
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	list, err := listTree(from, id, s.limits, old)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := applyListing(ctx, root, from, old, list); err != nil {
		if !errors.As(err, new(*Error)) {
			err = fail(StoreFailed, "cannot write the checkout: "+err.Error(), "check the free disk space and inodes")
		}
		return nil, err
	}
	s.swapWorktree(key, list)
	return list, nil
}

// isSameOnDisk reports whether two entries are written alike. The content of a directory does not count.
func isSameOnDisk(a, b *entry) bool {
	isWritten := !a.Absent && !b.Absent
	isSameKind := a.Path == b.Path && a.Mode == b.Mode
	return isWritten && isSameKind && (a.Mode == modeDir || a.ID == b.ID)
}

// applyListing changes the files below root from old to next. All removals come first, so nothing is written through
// a stale symbolic link. Changed files are replaced, never overwritten, so open files keep their content.
func applyListing(ctx context.Context, root *os.Root, objects *objectStore, old, next *listing) error {
	kept := make([]bool, len(next.Entries))
	at := 0
	for i := range old.Entries {
		e := &old.Entries[i]
		for at < len(kept) && next.Entries[at].Path < e.Path {
			at++
		}
		if at < len(kept) && isSameOnDisk(e, &next.Entries[at]) {
			kept[at] = true
			next.Entries[at].LFS = e.LFS
			next.Entries[at].Object = e.Object
		} else if !e.Absent {
			if err := root.RemoveAll(e.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	for i := range next.Entries {
		e := &next.Entries[i]
		err := ctx.Err()
		switch {
		case err != nil, kept[i], e.Absent, e.Path == "":
		case e.Mode == modeDir:
			err = root.Mkdir(e.Path, 0o755)
		case e.Mode == modeLink:
			err = root.Symlink(e.Target, e.Path)
		default:
			err = writeBlob(root, objects, e)
		}
		if err != nil {
			return err
		}
		if e.LFS {
			next.addProblem(e.Path, ProblemLFS, lfsProblem)
		}
	}
	return nil
}

// PruneWorktrees removes the work trees whose name is not in keep, and the checkouts of release 0.1.0. It waits for
// visits to those work trees.
func (s *Store) PruneWorktrees(ctx context.Context, keep []string) error {
	entries, err := os.ReadDir(s.worktreeDir(""))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	checkoutsErr := os.RemoveAll(filepath.Join(s.dir, "checkouts"))
	err = errors.Join(err, checkoutsErr)
	for _, e := range entries {
		if slices.ContainsFunc(keep, func(name string) bool { return worktreeKey(name) == e.Name() }) {
			continue
		}
		unlock, lockErr := s.lock(ctx, e.Name())
		if lockErr != nil {
			return lockErr
		}
		s.swapWorktree(e.Name(), nil)
		removeErr := os.RemoveAll(s.worktreeDir(e.Name()))
		err = errors.Join(err, removeErr)
		unlock()
	}
	return err
}

// Open streams a file of the commit, following symbolic links inside it. The caller closes the result.
func (c *Checkout) Open(ctx context.Context, name string) (file io.ReadCloser, err error) {
	e, ok := c.list.resolve(name)
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	if f := c.openOnDisk(e); f != nil {
		return f, nil
	}
	if e.Object.OID != "" {
		return os.Open(filepath.Join(c.lfsCache(), e.Object.OID))
	}
	verb := "read " + printable(name, 200) + " from"
	err = c.store.withRepository(ctx, verb, *c.spec, func(_ context.Context, repo *repository) error {
		r, err := openBlob(repo.objects, plumbing.NewHash(e.ID))
		if err != nil {
			return err
		}
		defer r.Close()
		content, err := newSpool(repo.dir, e.Size, maxInMemory, func(w io.Writer) error {
			_, err := io.CopyN(w, r, e.Size)
			return err
		})
		if err == nil {
			file = content.reader()
		}
		return err
	})
	return file, err
}

// openOnDisk opens the file in c.Dir. It returns nil if the file has been removed or replaced.
func (c *Checkout) openOnDisk(e *entry) *os.File {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	if now, ok := c.store.worktrees[c.worktree].resolve(e.Path); !ok || now.ID != e.ID || now.Object != e.Object {
		return nil
	}
	f, _ := os.OpenInRoot(c.Dir, e.Path)
	return f
}

// resolve returns the regular file that a path leads to. l may be nil.
func (l *listing) resolve(name string) (*entry, bool) {
	if l == nil {
		return nil, false
	}
	end, why := l.follow("", name)
	e, ok := l.find(end)
	return e, why == "" && ok && e.Mode != modeDir
}
