package git

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// watchedConn is a connection whose reads fail when the server sends nothing for a while.
type watchedConn struct {
	net.Conn
	timeout time.Duration
	stalled atomic.Bool
}

func dialWatched(ctx context.Context, address string, timeout time.Duration) (*watchedConn, error) {
	conn, err := (&net.Dialer{Timeout: 15 * time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return &watchedConn{Conn: conn, timeout: timeout}, nil
}

func (c *watchedConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // on a closed connection, Read fails too
	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.stalled.Store(true)
		err = c.stallError()
	}
	return n, err
}

// Write restarts the time of a read that is waiting, as one is on a connection that was kept.
func (c *watchedConn) Write(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(p)
}

// stallError returns an error if the connection has stalled.
func (c *watchedConn) stallError() error {
	if !c.stalled.Load() {
		return nil
	}
	return fail(TimedOut, "the server sent no data for "+c.timeout.String(), "check the server and the network")
}

// holds maps a Spec.pollKey to the hold that its server requested with Retry-After. It is shared by the process,
// because polls, webhooks, fetches and tests all count against the same rate limit.
var holds sync.Map

type hold struct {
	until time.Time
	err   error
}

// heldBy returns the error of the hold on key, or nil if requests may be sent.
func heldBy(key string) error {
	stored, _ := holds.Load(key)
	h, ok := stored.(*hold)
	if ok && time.Now().Before(h.until) {
		return h.err
	}
	holds.CompareAndDelete(key, h)
	return nil
}
