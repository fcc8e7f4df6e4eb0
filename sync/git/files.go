package git

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
)

// File is a regular file of a commit.
type File struct {
	Path string // relative to the repository
	id   plumbing.Hash
}

// ListFiles returns the first regular files of a fetched commit that are at or below the paths. It follows no links,
// enters no submodules and uses no network.
func (s *Store) ListFiles(
	ctx context.Context, spec Spec, commit string, paths []string, limit int,
) (found []File, err error) {
	err = s.readFetched(ctx, "list files of", spec, func(objects *objectStore) error {
		c, err := readCommit(objects, plumbing.NewHash(commit))
		if err != nil {
			return err
		}
		w := fileWalker{objects: objects, paths: paths, limit: limit}
		err = w.walk(c.tree, "")
		found = w.found
		return err
	})
	return found, err
}

// ReadFile returns the content of a file from [Store.ListFiles]. It fails with [TooLarge] above limit bytes.
func (s *Store) ReadFile(ctx context.Context, spec Spec, file File, limit int64) (data []byte, err error) {
	err = s.readFetched(ctx, "read a file of", spec, func(objects *objectStore) (err error) {
		data, err = readObject(objects, plumbing.BlobObject, file.id, limit)
		return err
	})
	return data, err
}

// readFetched calls read with the objects that have been fetched for spec.
func (s *Store) readFetched(ctx context.Context, verb string, spec Spec, read func(*objectStore) error) (err error) {
	ctx, done, loc, err := s.begin(ctx, verb, spec, &err)
	if err != nil {
		return err
	}
	defer done()
	repo, unlock, err := s.lock(ctx, loc)
	if err != nil {
		return err
	}
	defer unlock()
	return read(repo.objects())
}

type fileWalker struct {
	objects *objectStore
	paths   []string
	limit   int
	found   []File
}

func (w *fileWalker) walk(tree plumbing.Hash, dir string) error {
	raw, err := readObject(w.objects, plumbing.TreeObject, tree, maxTree)
	if err != nil {
		return err
	}
	entries, err := parseTree(raw)
	for _, e := range entries {
		if err != nil || len(w.found) == w.limit {
			break
		}
		name := path.Join(dir, e.name)
		isWanted := slices.ContainsFunc(w.paths, func(p string) bool { return isWithin(name, p) })
		isOnTheWay := slices.ContainsFunc(w.paths, func(p string) bool { return isWithin(p, name) })
		switch {
		case e.mode == modeDir && (isWanted || isOnTheWay):
			err = w.walk(e.id, name)
		case isWanted && e.mode != modeLink && e.mode != modeSubmodule:
			w.found = append(w.found, File{name, e.id})
		}
	}
	return err
}

func isWithin(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}
