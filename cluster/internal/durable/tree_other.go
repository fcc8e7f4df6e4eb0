//go:build !linux

package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// SyncAll flushes files and directories below a root, as far as they exist.
func SyncAll(root *os.Root, names []string) error {
	for _, name := range names {
		if err := Sync(filepath.Join(root.Name(), name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
