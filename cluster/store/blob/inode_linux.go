package blob

import (
	"io/fs"
	"syscall"
)

// allocatedSize returns the bytes that a file takes on disk.
func allocatedSize(info fs.FileInfo) int64 {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return stat.Blocks * 512
}
