// Package durable makes changes to files and directories survive a power failure.
package durable

import (
	"errors"
	"os"
)

// Sync flushes a file or directory to disk. Sync a directory after creating, renaming or removing an entry in it.
func Sync(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
