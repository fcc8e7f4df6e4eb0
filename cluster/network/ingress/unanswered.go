package ingress

import (
	"errors"
	"io"
	"strings"
	"time"
)

// This file counts the requests that fail without an error status.

// minStall is how long a client must have waited for the task before its leaving counts against the task.
const minStall = time.Second

// responseBody records how the body of a task's response ended.
type responseBody struct {
	io.ReadCloser
	read   int64
	waited time.Duration // by the last read
	err    error         // of the last read
}

func (b *responseBody) Read(p []byte) (int, error) {
	start := uptime()
	n, err := b.ReadCloser.Read(p)
	b.read, b.waited, b.err = b.read+int64(n), uptime()-start, err
	return n, err
}

// countUnanswered counts a request whose client gave up waiting for the task, and a response that broke off.
func (x *exchange) countUnanswered() (isCounted bool) {
	if x.status == statusClientGone { // sendOnce has counted it for the version
		if uptime()-x.start >= minStall {
			x.route.counters.unanswered.Add(1)
			return true
		}
		return false
	}
	b := &x.answer
	if b.err == nil || errors.Is(b.err, io.EOF) {
		return false
	}
	// A stream may pause for any time, and may end because its task is replaced.
	r := x.try.response
	isStream := r.ContentLength < 0 && (b.read > 0 || strings.HasPrefix(r.Header.Get("Content-Type"), "text/event-stream"))
	if !isStream && (b.waited >= minStall || !x.hasClientFailed()) {
		x.route.counters.unanswered.Add(1)
		x.try.group.counters.errors.Add(1) // it ejects no task, or any client could
		return true
	}
	return false
}
