package selfcheck

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// A disk is full or low when its free space is below both the share of its size and the absolute limit.
const (
	fullShare, fullBytes = 0.01, 4 << 20
	lowShare, lowBytes   = 0.10, 2 << 30
)

// disks lists directories. It is checked with statfs, which does not wake a sleeping disk.
type disks []string

// usage describes the file system of a directory.
type usage struct {
	dir                string
	device             uint64
	size, free         float64 // bytes; free excludes the blocks that are reserved for root
	inodes, freeInodes uint64
	isReadOnly         bool
}

// read returns each file system once. It skips directories that do not exist yet.
func (d disks) read() (all []usage) {
	seen := map[uint64]bool{}
	for _, dir := range d {
		var file unix.Stat_t
		var fs unix.Statfs_t
		if unix.Stat(dir, &file) != nil || seen[file.Dev] || unix.Statfs(dir, &fs) != nil {
			continue
		}
		seen[file.Dev] = true
		block := float64(fs.Bsize)
		all = append(all, usage{
			dir, file.Dev, float64(fs.Blocks) * block, float64(fs.Bavail) * block,
			fs.Files, fs.Ffree, fs.Flags&unix.ST_RDONLY != 0,
		})
	}
	return all
}

func (u usage) full() error {
	switch {
	case u.isReadOnly:
		return fmt.Errorf("the file system of %s is read-only", u.dir)
	case u.inodes > 0 && u.freeInodes == 0:
		return fmt.Errorf("the file system of %s has no free inodes", u.dir)
	case u.free < min(u.size*fullShare, fullBytes):
		return fmt.Errorf("the file system of %s is full", u.dir)
	}
	return nil
}

func (u usage) low() error {
	if limit := min(u.size*lowShare, lowBytes); u.free < limit && u.full() == nil {
		return fmt.Errorf("the file system of %s has less than %.0fMiB free", u.dir, max(1, limit/(1<<20)))
	}
	return nil
}

func (d disks) checkFull(context.Context) error { return d.firstError(usage.full) }

func (d disks) checkLow(context.Context) error { return d.firstError(usage.low) }

func (d disks) firstError(check func(usage) error) error {
	for _, u := range d.read() {
		if err := check(u); err != nil {
			return err
		}
	}
	return nil
}

func (d disks) emitMetrics(emit api.Emit) {
	for _, u := range d.read() {
		emit(api.MetricDiskSize, u.size, u.dir)
		emit(api.MetricDiskFree, u.free, u.dir)
	}
}
