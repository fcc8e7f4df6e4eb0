package volumeops

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file keeps dumps, restores and moves from filling the disk under running services.

const (
	// The reserve is the smaller of maxReserve and one part in reserveDivisor of the file system.
	maxReserve     = 1 << 30
	reserveDivisor = 20
	// spacePoll is how often the free space is checked while another process writes.
	spacePoll = 50 * time.Millisecond
)

// checkSpace returns an error if writing more bytes below dir would leave less than the reserve.
func checkSpace(dir string, bytes int64) error {
	size, free, err := diskSpace(dir)
	if err != nil {
		return err
	}
	reserve := min(maxReserve, size/reserveDivisor)
	if size == 0 || free-bytes >= reserve { // some network file systems report no size
		return nil
	}
	needed := ""
	if bytes >= 1<<20 {
		needed = fmt.Sprintf("%d MiB are needed, ", bytes>>20)
	}
	return reserveError(fmt.Sprintf("no space left on the disk of %s: %s%d MiB are free, and %d MiB stay reserved for "+
		"running services", dir, needed, free>>20, reserve>>20))
}

// diskSpace returns the total and the available bytes of the file system of dir.
func diskSpace(dir string) (size, free int64, err error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return int64(fs.Blocks) * fs.Bsize, int64(fs.Bavail) * fs.Bsize, nil
}

// reserveError is an ENOSPC that explains the reserve.
type reserveError string

func (e reserveError) Error() string { return string(e) }
func (reserveError) Unwrap() error   { return unix.ENOSPC }

// withReserve calls f, which makes another process write below dir, and cancels it at the reserve.
func withReserve(ctx context.Context, dir string, f func(context.Context) error) error {
	return withCheck(ctx, func() error { return checkSpace(dir, 0) }, f)
}

// withCheck cancels f once check fails, and then returns that error.
func withCheck(ctx context.Context, check func() error, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var full error
	var group sync.WaitGroup
	group.Go(func() {
		defer cancel()
		for ; ctx.Err() == nil; ctxtime.Sleep(ctx, spacePoll) {
			if full = check(); full != nil {
				return
			}
		}
	})
	err := f(ctx)
	cancel()
	if group.Wait(); err != nil && full != nil {
		return full
	}
	return err
}

// reservingReader fails when storing what it reads below dir would touch the reserve.
type reservingReader struct {
	io.Reader
	dir string
}

func (r reservingReader) Read(p []byte) (int, error) {
	if err := checkSpace(r.dir, int64(len(p))); err != nil {
		return 0, err
	}
	return r.Reader.Read(p)
}

// spool stores a stream in a file. At the first error, or at the reserve, it frees the file and stops the
// producer. It discards the rest, so that the producer does not block meanwhile.
type spool struct {
	file      *os.File
	dir       string
	progress  io.Writer
	stop      context.CancelFunc
	size      int64
	err       error
	stalledAt int64 // size after the last slow write
}

func (s *spool) Write(p []byte) (int, error) {
	s.size += int64(len(p))
	if s.err != nil {
		return len(p), nil
	}
	began := time.Now()
	if s.err = checkSpace(s.dir, int64(len(p))); s.err == nil {
		_, s.err = io.MultiWriter(s.file, s.progress).Write(p)
	}
	if time.Since(began) > outputGrace {
		s.stalledAt = s.size
	}
	if s.err != nil {
		_ = s.file.Truncate(0) // closing or deleting it frees the space too, but later
		s.stop()
	}
	return len(p), nil
}
