//go:build !linux

package blob

import "io/fs"

// allocatedSize returns the size of a file. Only Linux runs tasks.
func allocatedSize(info fs.FileInfo) int64 { return info.Size() }
