package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// StallTimeout is how long a peer may send nothing during a transfer. Without it, a paused or
// disconnected peer would block the reader until it returns.
const StallTimeout = 5 * time.Second

// ErrStalled reports that a transfer made no progress for [StallTimeout].
var ErrStalled = fmt.Errorf("transfer stalled for %s", StallTimeout)

// OpenStream opens a stream from a peer. Opening and reading fail with [ErrStalled] if the peer
// stops sending.
func OpenStream(ctx context.Context, open func(context.Context) (io.ReadCloser, error)) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	h := &watchedStream{ctx: ctx, end: func() { cancel(nil) }, deadline: time.AfterFunc(StallTimeout, func() {
		cancel(ErrStalled)
	})}
	r, err := open(ctx)
	h.deadline.Stop()
	if err != nil {
		err = h.cause(err)
		h.end()
		return nil, err
	}
	h.ReadCloser = r
	return h, nil
}

// watchedStream cancels its request when a read takes too long.
type watchedStream struct {
	io.ReadCloser
	ctx      context.Context
	end      func()
	deadline *time.Timer
}

func (h *watchedStream) cause(err error) error {
	if errors.Is(context.Cause(h.ctx), ErrStalled) {
		return ErrStalled
	}
	return err
}

func (h *watchedStream) Read(p []byte) (int, error) {
	h.deadline.Reset(StallTimeout)
	n, err := h.ReadCloser.Read(p)
	h.deadline.Stop() // time between reads does not count
	if err != nil && !errors.Is(err, io.EOF) {
		err = h.cause(err)
	}
	return n, err
}

func (h *watchedStream) Close() error {
	defer h.end()
	return h.ReadCloser.Close()
}
