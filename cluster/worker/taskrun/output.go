package taskrun

import (
	"bytes"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
)

// MaxProbeBody limits how much of a probe's response or a check's output is read.
const MaxProbeBody = 4096

// OutputTail keeps the end of a command's output.
type OutputTail struct {
	mu  sync.Mutex
	buf []byte //inplace:ok a private buffer
}

func (t *OutputTail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - MaxProbeBody; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

// LastLine returns the last line of the output as a suffix for a message, or "".
func (t *OutputTail) LastLine() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := bytes.TrimSpace(t.buf)
	if i := bytes.LastIndexByte(b, '\n'); i >= 0 {
		b = b[i+1:]
	}
	if len(b) == 0 {
		return ""
	}
	return ": " + strings.ToValidUTF8(string(b[:min(len(b), 200)]), "?")
}

// ProbeTCP checks that an address accepts connections.
func ProbeTCP(ctx context.Context, at string) error {
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", at)
	if err != nil {
		return err
	}
	return c.Close()
}

// SortedSet returns nil for an empty list, as a stored report has.
func SortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
