package filetree

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Flush writes the file system of a directory to disk, and returns a value for [Pass.Settled]. A write
// through a memory mapping updates timestamps only if its page was clean, which tmpfs never ensures.
func Flush(dir string) (settled time.Time, err error) {
	f, err := os.Open(dir)
	if err != nil {
		return settled, err
	}
	defer f.Close()
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return settled, &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	var info unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &info) == nil && info.Type != unix.TMPFS_MAGIC {
		settled = time.Now().Add(-timestampSlack)
	}
	return settled, flushes.share(stat.Dev, func() error {
		if info.Type == unix.FUSE_SUPER_MAGIC { // syncfs does not reach the disks of a pool such as mergerfs
			defer unix.Sync()
		}
		return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
	})
}

var flushes = flushQueue{last: map[uint64]*flush{}}

// flushQueue lets callers share a flush that has not begun. One that is under way may have missed their writes.
type flushQueue struct {
	mu   sync.Mutex
	last map[uint64]*flush // by device
}

type flush struct {
	hasBegun bool
	done     chan struct{}
	err      error // read after done
}

// share returns the error of a flush of a device that begins after the call. The first of its callers performs it,
// because that file was opened first, and so reports every write error that the others would see.
func (q *flushQueue) share(device uint64, perform func() error) error {
	q.mu.Lock()
	previous := q.last[device]
	if previous != nil && !previous.hasBegun {
		q.mu.Unlock()
		<-previous.done
		return previous.err
	}
	own := &flush{done: make(chan struct{})}
	q.last[device] = own
	q.mu.Unlock()
	if previous != nil {
		<-previous.done
	}
	q.mu.Lock()
	own.hasBegun = true
	q.mu.Unlock()
	defer close(own.done)
	own.err = perform()
	return own.err
}
