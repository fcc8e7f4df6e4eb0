package hostpath

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxCompared limits the files that [HasFilesOf] looks for.
const maxCompared = 10_000

// IsMissing reports whether a path certainly does not exist.
func IsMissing(name string) bool {
	_, err := os.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// HasFiles reports whether a path is a regular file, or a directory with one at any depth.
func HasFiles(ctx context.Context, name string) (bool, error) {
	files, err := listFiles(ctx, name, "", 1)
	return len(files) > 0, err
}

// HasOnly reports whether the paths of all regular files in a directory match. They begin with a slash.
func HasOnly(ctx context.Context, dir string, matches func(string) bool) bool {
	files, err := listFiles(ctx, dir, "", maxCompared)
	return err == nil && len(files) < maxCompared && len(slices.DeleteFunc(files, matches)) == 0
}

// HasFilesOf reports whether next has the files of old, apart from the few that a running program replaces.
func HasFilesOf(ctx context.Context, next, old string) bool {
	const percent = 90
	files, err := listFiles(ctx, old, next, maxCompared)
	if err != nil {
		return false
	}
	root, err := os.OpenRoot(filepath.Dir(next))
	if err != nil {
		return false
	}
	defer root.Close()
	found := 0
	for _, name := range files {
		if info, err := root.Lstat(filepath.Join(filepath.Base(next), name)); err == nil && info.Mode().IsRegular() {
			found++
		}
	}
	return found*100 >= len(files)*percent
}

// listFiles returns the relative paths of the first regular files of a tree, without those in the directory except.
func listFiles(ctx context.Context, top, except string, limit int) (files []string, err error) {
	if top, err = filepath.EvalSymlinks(top); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	err = filepath.WalkDir(top, func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name == except:
			return fs.SkipDir
		case entry.Type().IsRegular():
			files = append(files, strings.TrimPrefix(name, top))
		}
		if len(files) == limit {
			return fs.SkipAll
		}
		return ctx.Err()
	})
	return files, err
}

// IsInMemory reports whether a path is on a file system that a reboot empties.
func IsInMemory(name string) bool {
	var info unix.Statfs_t
	return unix.Statfs(name, &info) == nil && info.Type == unix.TMPFS_MAGIC
}
