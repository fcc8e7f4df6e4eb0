package hostpath

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxCompared limits the files that are taken as a sample of a tree.
const maxCompared = 10_000

// timePrecision is how much a copy may round the time of a file, as tar and FAT do.
const timePrecision = 2 * time.Second

// IsMissing reports whether a path certainly does not exist.
func IsMissing(name string) bool {
	_, err := os.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// IsSame reports whether two paths lead to one file or directory.
func IsSame(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(first, second)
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

// Compare reports whether next has all files of old. It does not if the context ends first. newer is the
// path of the newest file in old that was written after its copy in next, or after next was copied if it has no copy.
func Compare(ctx context.Context, next, old string) (hasFiles bool, newer string) {
	files, err := listFiles(ctx, old, next, math.MaxInt)
	if err != nil {
		return false, ""
	}
	root, err := os.OpenRoot(filepath.Dir(next))
	if err != nil {
		return false, ""
	}
	defer root.Close()
	found := 0
	var changed, added, common writtenFile // the newest of each kind
	for _, name := range files {
		if ctx.Err() != nil {
			return false, ""
		}
		original, err := os.Stat(old + name)
		if err != nil {
			continue
		}
		copied, err := root.Lstat(filepath.Join(filepath.Base(next), name))
		if err != nil || !copied.Mode().IsRegular() {
			added.keepNewest(old+name, original.ModTime())
			continue
		}
		found++
		common.keepNewest(old+name, original.ModTime()) // not the copy's time, which an edit there changes
		if isOutdated(copied, original) {
			changed.keepNewest(old+name, original.ModTime())
		}
	}
	if found == 0 {
		common.at = lastWriteTo(ctx, next)
	}
	if isAddedLater := !common.at.IsZero() && added.at.Sub(common.at) > timePrecision; isAddedLater {
		changed.keepNewest(added.path, added.at)
	}
	return found == len(files), changed.path
}

type writtenFile struct {
	path string
	at   time.Time
}

func (f *writtenFile) keepNewest(path string, at time.Time) {
	if at.After(f.at) {
		*f = writtenFile{path, at}
	}
}

// isOutdated reports whether a file was written after it was copied.
func isOutdated(copied, original fs.FileInfo) bool {
	lead := original.ModTime().Sub(copied.ModTime())
	isExact := copied.ModTime().Nanosecond()%int(time.Microsecond) != 0
	return lead > timePrecision || lead > 0 && (isExact || original.Size() != copied.Size())
}

// lastWriteTo returns the time of the newest among the first files of a tree, or zero if it has none.
func lastWriteTo(ctx context.Context, top string) (last time.Time) {
	files, _ := listFiles(ctx, top, "", maxCompared) // the readable ones are enough
	for _, name := range files {
		if info, err := os.Stat(top + name); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	return last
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
