package filetree

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestOnlyALaterFlushIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := flushQueue{last: map[uint64]*flush{}}
		slowDisk, failure := make(chan struct{}), errors.New("I/O error")
		var callers sync.WaitGroup
		var later atomic.Int32
		callers.Go(func() { _ = q.share(1, func() error { <-slowDisk; return nil }) })
		synctest.Wait()
		for range 5 {
			callers.Go(func() {
				if err := q.share(1, func() error { later.Add(1); return failure }); !errors.Is(err, failure) {
					t.Errorf("a caller got %v", err)
				}
			})
		}
		synctest.Wait()
		if err := q.share(2, func() error { return nil }); err != nil || later.Load() != 0 {
			t.Errorf("another disk got %v, and %d flushes overlap the first", err, later.Load())
		}
		close(slowDisk)
		callers.Wait()
		if later.Load() != 1 {
			t.Errorf("five callers needed %d flushes", later.Load())
		}
	})
}
