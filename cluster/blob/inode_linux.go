package blob

import (
	"io/fs"
	"syscall"
)

// allocationOf returns a file's inode, its number of hard links and the bytes that it takes on disk.
func allocationOf(info fs.FileInfo) (inode uint64, links int, size int64) {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return stat.Ino, int(stat.Nlink), stat.Blocks * 512
}
