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
	err = s.withRepository(ctx, "list files of", spec, func(_ context.Context, repo *repository) error {
		c, err := readCommit(repo.objects, plumbing.NewHash(commit))
		if err != nil {
			return err
		}
		w := fileWalker{objects: repo.objects, paths: paths, limit: limit}
		err = w.walk(c.tree, "")
		found = w.found
		return err
	})
	return found, err
}

// ReadFile returns the content of a file from [Store.ListFiles]. It fails with [TooLarge] above limit bytes.
func (s *Store) ReadFile(ctx context.Context, spec Spec, file File, limit int64) (data []byte, err error) {
	err = s.withRepository(ctx, "read a file of", spec, func(_ context.Context, repo *repository) (err error) {
		data, err = readObject(repo.objects, plumbing.BlobObject, file.id, limit)
		return err
	})
	return data, err
}

type fileWalker struct {
	objects *objectStore
	paths   []string
	limit   int
	found   []File
}

func (w *fileWalker) walk(tree plumbing.Hash, dir string) error {
	entries, err := readTree(w.objects, tree)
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
