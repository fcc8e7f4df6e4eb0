//go:build !linux

package blob

import "io/fs"

// allocationOf counts every file as unshared. Only Linux runs tasks.
func allocationOf(info fs.FileInfo) (inode uint64, links int, size int64) { return 0, 1, info.Size() }
