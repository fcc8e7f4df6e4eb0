package restic

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// This file notices a restic that makes no progress. restic itself retries for 15 minutes.

const (
	stallPoll = time.Second
	// minTransfer is the I/O that counts as progress. It exceeds what restic's status lines cause.
	minTransfer = 64 << 10
	// retryQuiet is how long after a failed request I/O is taken for a repetition of that request.
	retryQuiet = 10 * time.Second
)

var errStalled = errors.New("no progress")

// activity tracks the progress of one restic process. Its status lines count only the files that it has
// read, so a slow upload of the last packs shows only in the I/O of the process.
type activity struct {
	limit   time.Duration
	waiting func(cause string)

	mu          sync.Mutex
	deadline    time.Time
	retried     time.Time // of the last failed request
	processed   int64     // bytes and files
	transferred int64     // at the last progress
}

// status takes the amount of work from a status line.
func (a *activity) status(now time.Time, processed int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if processed > a.processed {
		a.processed, a.deadline = processed, now.Add(a.limit)
		if now.Sub(a.retried) >= retryQuiet {
			a.waiting("")
		}
	}
}

// diagnostic takes a line of standard error.
func (a *activity) diagnostic(now time.Time, line string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if strings.Contains(line, "retrying after") {
		a.retried = now
		a.waiting(line)
	}
}

// poll takes the I/O counter of the process, and reports whether it has stalled.
func (a *activity) poll(now time.Time, transferred int64) (stalled bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case now.Sub(a.retried) < retryQuiet:
		a.transferred = transferred
	case transferred-a.transferred >= minTransfer:
		a.transferred = transferred
		if next := now.Add(a.limit); next.After(a.deadline) { // it may still be waiting for a lock
			a.deadline = next
		}
		if !a.retried.IsZero() {
			a.waiting("")
		}
	}
	return a.limit > 0 && now.After(a.deadline)
}

// watch polls a process until ctx ends, and cancels it if it stalls.
func (a *activity) watch(ctx context.Context, pid int, cancel context.CancelCauseFunc) {
	ticker := time.NewTicker(stallPoll)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		var read, written int64
		counters, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid)) // without them, only status lines count
		_, _ = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written)
		if a.poll(time.Now(), read+written) {
			cancel(fmt.Errorf("%w for %s", errStalled, a.limit))
		}
	}
}
