package logship

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
)

// slowUDP models a receiver with Linux's default socket buffer, which it empties every 5 ms.
type slowUDP struct {
	net.Conn
	deadline, emptied time.Time
	buffered, lost    int
}

func (c *slowUDP) SetWriteDeadline(t time.Time) error { c.deadline = t; return nil }

func (c *slowUDP) Write(p []byte) (int, error) {
	const capacity, overhead = 212992, 768
	if time.Since(c.emptied) >= 5*time.Millisecond {
		c.emptied, c.buffered = time.Now(), 0
	}
	if c.buffered += len(p) + overhead; c.buffered > capacity || time.Now().After(c.deadline) {
		c.lost++
	}
	return len(p), nil
}

func TestUDPBacklogIsPaced(t *testing.T) {
	for size, lines := range map[int]int{1: batchBytes, 16 << 10: 100} {
		synctest.Test(t, func(t *testing.T) {
			conn := &slowUDP{}
			encode := func(out []byte, e tasklog.Entry) []byte { return append(out, e.Text...) }
			s := &socketSession{conn: conn, network: "udp", encode: encode}
			_, err := s.send(t.Context(), slices.Repeat([]tasklog.Entry{{Text: make([]byte, size)}}, lines))
			check(t, err)
			if conn.lost > 0 {
				t.Errorf("%d of %d lines of %d bytes were lost", conn.lost, lines, size)
			}
		})
	}
}
