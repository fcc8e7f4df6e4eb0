package writablemount

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds what programs have changed in a copy.

// entry is a committed file or symbolic link.
type entry struct {
	content
	// Size and ModTime are those of the file in the copy. While they match, it is not read.
	Size    int64 `json:"size,omitempty"`
	ModTime int64 `json:"modTime,omitempty"`
	// IsNew is set until the deployment that brought the file has ended. Deployed is the sum of what a program had
	// written to it by then.
	IsNew    bool   `json:"new,omitempty"`
	Deployed string `json:"deployed,omitempty"`
	// Attributes describes the mode and owner of a stored file.
	Attributes string `json:"attributes,omitempty"`
}

// content identifies what a path holds. It is zero for a path that holds nothing.
type content struct {
	Sum  string `json:"sum,omitempty"`
	Link string `json:"link,omitempty"`
	Exec bool   `json:"exec,omitempty"`
}

func (c *workCopy) openFiles() (*os.Root, error) { return os.OpenRoot(filepath.Join(c.dir, filesDir)) }

// openRegular refuses anything but a regular file, and does not block on a pipe.
func openRegular(root *os.Root, name string, flag int) (*os.File, error) {
	if info, err := root.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: errors.Join(err, fs.ErrInvalid)}
	}
	f, err := root.OpenFile(name, flag|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, errors.Join(err, fs.ErrInvalid, f.Close())
	}
	return f, nil
}

func sumOf(root *os.Root, name string) (string, error) {
	f, err := openRegular(root, name, os.O_RDONLY)
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return hex.EncodeToString(sum.Sum(nil)), err
}

// matches reports whether a path holds what the entry says. Owners and modes do not count.
func (e entry) matches(root *os.Root, name string) bool {
	info, err := root.Lstat(name)
	switch {
	case err != nil:
		return e.content == content{}
	case e.Link != "":
		target, _ := root.Readlink(name)
		return target == e.Link
	case e.Sum == "" || !info.Mode().IsRegular() || info.Size() != e.Size:
		return false
	case info.ModTime().UnixNano() == e.ModTime:
		return true
	}
	sum, err := sumOf(root, name)
	return err == nil && sum == e.Sum
}

// isBlank reports whether an uncommitted path holds no data. It may be a mount point.
func isBlank(root *os.Root, name string) bool {
	info, err := root.Lstat(name)
	return err != nil || info.IsDir() || info.Size() == 0
}

// journalsOf returns the uncommitted journals of a SQLite database. They are part of that file: beside another version,
// they corrupt it.
func (c *workCopy) journalsOf(root *os.Root, name string) (journals []string) {
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		if _, isCommitted := c.Files[name+suffix]; !isCommitted && !(entry{}).matches(root, name+suffix) {
			journals = append(journals, name+suffix)
		}
	}
	return journals
}

// written returns up to limit paths that were changed, removed or added.
func (c *workCopy) written(limit int) (paths []string, err error) {
	root, err := c.openFiles()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		if len(paths) < limit && !c.Files[name].matches(root, name) {
			paths = append(paths, name)
		}
	}
	err = walk(root, ".", func(name string, d fs.DirEntry) error {
		if len(paths) >= limit {
			return fs.SkipAll
		}
		_, isCommitted := c.Files[name]
		stored, isStored := c.Stored[name]
		isAsStored := isStored && stored.matches(root, name)
		if isCommitted || isAsStored || !c.isData(name, d) {
			return nil
		}
		paths = append(paths, name)
		if database := strings.TrimSuffix(name, "-wal"); len(paths) < limit && !slices.Contains(paths, database) {
			paths = append(paths, database)
		}
		return nil
	})
	if errors.Is(err, fs.SkipAll) {
		err = nil
	}
	return paths, err
}

// isData reports whether an uncommitted entry is a program's file or link. An empty file counts, as a lock or a flag.
func (c *workCopy) isData(name string, d fs.DirEntry) bool {
	info, err := d.Info()
	return err == nil && !d.IsDir() && (info.Size() > 0 || d.Type().IsRegular() && !c.mayBeMountPoint(name))
}

func (c *workCopy) mayBeMountPoint(name string) bool {
	return c.MountPoints == nil || c.MountPoints[name]
}

func (c *workCopy) addMountPoint(name string) {
	if c.MountPoints != nil {
		c.MountPoints[name] = true
	}
}

// editedAmong returns those of the written paths that Git has.
func (c *workCopy) editedAmong(written []string) []string {
	return slices.DeleteFunc(slices.Clone(written), func(name string) bool {
		_, isCommitted := c.Files[name]
		return !isCommitted || c.Digest == ""
	})
}

// isBinary reports whether a path is a file that Git would not show as text, such as a database.
func isBinary(root *os.Root, name string) bool {
	f, err := openRegular(root, name, os.O_RDONLY)
	if err != nil {
		return false
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, 8000)) // as far as Git looks
	return slices.Contains(head, 0)
}

// binaryAmong returns those of the written paths that are binary files.
func (c *workCopy) binaryAmong(written []string) []string {
	root, err := c.openFiles()
	if err != nil {
		return nil
	}
	defer root.Close()
	return slices.DeleteFunc(slices.Clone(written), func(name string) bool { return !isBinary(root, name) })
}

// walkBatch is how many entries of a directory are read at once.
const walkBatch = 50

// walk visits what is below a directory, except caches. Unlike [fs.WalkDir], it reads no further than it visits, so the
// size of a directory does not matter to a search for its first files.
func walk(root *os.Root, dir string, visit func(name string, d fs.DirEntry) error) error {
	f, err := root.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err == nil {
		defer f.Close()
	}
	for err == nil {
		var entries []fs.DirEntry
		entries, err = f.ReadDir(walkBatch)
		for _, d := range entries {
			name := path.Join(dir, d.Name())
			if manifest.IsCachePath(name) {
				continue
			}
			err := visit(name, d)
			if err == nil && d.IsDir() {
				err = walk(root, name, visit)
			}
			if err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) { // the program may have removed it meanwhile
		return nil
	}
	return err
}
