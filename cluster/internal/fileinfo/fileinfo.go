// Package fileinfo reads the facts about a file that package os does not offer.
package fileinfo

import (
	"os"
	"path/filepath"
)

// MountPoint returns the topmost directory of an absolute path that is on the path's file system. A path that does not
// exist counts as its parent.
func MountPoint(path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		info, err := os.Stat(path)
		parent, parentErr := os.Stat(filepath.Dir(path))
		if err == nil && parentErr == nil && info.IsDir() && Device(info) != Device(parent) {
			break
		}
	}
	return path
}
