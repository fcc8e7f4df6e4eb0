package adopt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// This file places the copies of data that are not in use. Inside a Git work tree, the user's .gitignore does not
// match their names, so they go to a directory that ignores itself.

// partialSuffix marks a copy until all copies are complete.
const partialSuffix = ".adopting"

// asideDir is next to the data, and so on its file system.
const asideDir = ".gitopsd-adopt"

// EnclosingWorkTree returns the root of the Git work tree that holds a directory, or "".
func EnclosingWorkTree(dir string) string {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
			return dir
		}
	}
	return ""
}

// asidePath returns the place for another copy of a file or directory.
func asidePath(name, suffix string) string {
	dir := filepath.Dir(name)
	if EnclosingWorkTree(dir) != "" {
		dir = filepath.Join(dir, asideDir)
	}
	return filepath.Join(dir, filepath.Base(name)+suffix)
}

// prepareAside creates the directory for a result of [asidePath].
func prepareAside(aside string) error {
	dir := filepath.Dir(aside)
	if err := os.MkdirAll(dir, 0o755); err != nil || filepath.Base(dir) != asideDir {
		return err
	}
	if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
		return fmt.Errorf("%s is not a directory; remove it", dir)
	}
	ignore := filepath.Join(dir, ".gitignore")
	if err := writeDurably(ignore, []byte("*\n")); err != nil {
		return err
	}
	return os.Chmod(ignore, 0o644) // Git runs as another user
}

func (t transfer) partial() string { return asidePath(t.To, partialSuffix) }

func removePartialCopies(copies []transfer) (err error) {
	for _, t := range copies {
		removeErr := os.RemoveAll(t.partial())
		err = errors.Join(err, removeErr)
	}
	return err
}

func timestamp(t time.Time) string { return t.UTC().Format("20060102T150405.000") }

func (a *Adoption) setAside(name, label, what string) error {
	if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	aside := asidePath(name, "."+label+"-"+timestamp(time.Now()))
	if err := prepareAside(aside); err != nil {
		return err
	}
	if err := os.Rename(name, aside); err != nil {
		return err
	}
	a.Logf("kept %s in %s", what, aside)
	return nil
}
