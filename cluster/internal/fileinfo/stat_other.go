//go:build !linux

package fileinfo

import (
	"io/fs"
	"time"
)

// Changed returns the modification time. Only Linux runs tasks.
func Changed(info fs.FileInfo) time.Time { return info.ModTime() }

// Device is the same for all files.
func Device(fs.FileInfo) uint64 { return 0 }
