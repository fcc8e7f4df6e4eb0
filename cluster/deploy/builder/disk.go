package builder

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// minFreeSpace is left for the Raft log and the volumes, which usually share the disk.
	minFreeSpace      = manifest.Bytes(512 << 20)
	diskCheckInterval = 250 * time.Millisecond
)

// watchDisk returns an error when dir has too little free space, or nil when ctx ends.
func watchDisk(ctx context.Context, dir string, least manifest.Bytes) error {
	for {
		var fs unix.Statfs_t
		if unix.Statfs(dir, &fs) == nil && manifest.Bytes(fs.Bavail)*manifest.Bytes(fs.Bsize) < least {
			return fmt.Errorf("less than %s is free in %s (free some space, then run `gitopsctl build retry`)",
				least, dir)
		}
		if !ctxtime.Sleep(ctx, diskCheckInterval) {
			return nil
		}
	}
}
