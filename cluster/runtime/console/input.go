package console

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// partialFile exists from the first byte of the input until its end.
	partialFile = "partial"
	readerPoll  = 10 * time.Millisecond
	ctrlD       = "\x04"
)

// input is the standard input of a process.
type input struct {
	*Console
	process Process

	mu          sync.Mutex
	isMarked    bool
	isAbandoned bool
}

func (in *input) marker() string { return filepath.Join(in.dir, partialFile) }

// openPipe waits until the runtime reads the pipe, because earlier writes could be lost.
func (in *input) openPipe(ctx context.Context) (*os.File, error) {
	for {
		pipe, err := os.OpenFile(in.Pipes().Stdin, os.O_WRONLY|unix.O_NONBLOCK, 0)
		if !errors.Is(err, unix.ENXIO) || !ctxtime.Sleep(ctx, readerPoll) {
			return pipe, err
		}
	}
}

// forward copies the client's input. Only its regular end is passed on.
func (in *input) forward(ctx context.Context, from io.Reader) {
	pipe, err := in.openPipe(ctx)
	if err != nil {
		return
	}
	defer pipe.Close()
	defer context.AfterFunc(ctx, func() { pipe.Close() })()
	buf := make([]byte, chunkSize)
	for err == nil {
		var n int
		n, err = from.Read(buf)
		if !in.admit(buf[:n]) {
			return
		}
		_, _ = pipe.Write(buf[:n]) // a command that closed its input gets no more
	}
	if errors.Is(err, io.EOF) && !in.TTY {
		_ = os.Remove(in.marker()) // an empty input has none
		in.end(ctx)
	}
}

// admit records that the input has begun, and reports whether it may be forwarded. Pressing Enter does not count.
func (in *input) admit(data []byte) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.isAbandoned && !in.isMarked && len(bytes.Trim(data, "\r\n")) > 0 {
		in.isMarked = true
		_ = os.WriteFile(in.marker(), nil, 0o600) // an empty file needs no space
	}
	return !in.isAbandoned
}

// abandon ends the forwarding, and reports whether the process has received only a part of its input.
func (in *input) abandon() (isPartial bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.isAbandoned = true
	_, err := os.Stat(in.marker())
	return err == nil
}

// end gives the process the end of its input, which also ends an idle shell.
func (in *input) end(ctx context.Context) {
	if !in.TTY {
		_ = in.process.CloseInput(ctx) // it may have exited, or have no input
		return
	}
	pipe, err := in.openPipe(ctx)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { pipe.Close() })
	for err == nil && ctxtime.Sleep(ctx, time.Second) { // each Ctrl-D ends only one read
		_, err = pipe.WriteString(ctrlD)
	}
}
