package service

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/renameio/v2"
)

// copyRelease installs the programs, man pages and completions found in source under prefix.
func copyRelease(source, prefix string) error {
	found := glob(source, programs...)
	for _, name := range programs {
		if name != "gitops-init" && name != "gitops-render" && !slices.Contains(found, name) {
			return fmt.Errorf("%s is missing from %s; unpack the whole release archive", name, source)
		}
	}
	for _, name := range found {
		if err := copyFile(filepath.Join(source, name), filepath.Join(prefix, "bin", name), 0o755); err != nil {
			return err
		}
	}
	for _, name := range glob(source, sharedFiles...) {
		if err := copyFile(filepath.Join(source, name), filepath.Join(prefix, name), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func removeRelease(prefix string) error {
	var paths []string
	for _, name := range glob(prefix, sharedFiles...) {
		paths = append(paths, filepath.Join(prefix, name))
	}
	for _, name := range programs {
		paths = append(paths, filepath.Join(prefix, "bin", name))
	}
	return remove(paths...)
}

// glob returns the files in dir that match a pattern, relative to dir.
func glob(dir string, patterns ...string) (names []string) {
	for _, pattern := range patterns {
		matches, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are constants
		names = append(names, matches...)
	}
	return names
}

func copyFile(from, to string, mode fs.FileMode) error {
	if from == to {
		return nil
	}
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	return writeFile(to, f, mode)
}

// writeFile replaces a file atomically, which also works while it is being executed.
func writeFile(path string, content io.Reader, mode fs.FileMode) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithStaticPermissions(mode))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if _, err = io.Copy(f, content); err == nil {
		err = f.CloseAtomicallyReplace()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, errors.Join(err, f.Cleanup()))
	}
	return nil
}

func remove(paths ...string) error {
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
