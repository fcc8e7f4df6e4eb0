package fileinfo

import (
	"io/fs"
	"syscall"
	"time"
)

// Changed returns when a file's content or inode last changed. Unlike the modification time, no program can set it.
func Changed(info fs.FileInfo) time.Time {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return time.Unix(stat.Ctim.Unix())
}

// Device identifies the file system of a file until that is unmounted.
func Device(info fs.FileInfo) uint64 {
	stat, _ := info.Sys().(*syscall.Stat_t)
	return stat.Dev
}
