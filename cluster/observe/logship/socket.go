package logship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// socketSession writes messages to a receiver that sends no acknowledgments.
//
// A successful write to a stream only means that the kernel has the bytes. So the session ends with
// a half-close: a receiver that has read everything closes its side too, and any other resets the
// connection or stays silent. Over UDP, the only sign of a loss is an ICMP error.
type socketSession struct {
	conn    net.Conn
	network string
	encode  func([]byte, tasklog.Entry) []byte // appends one message
	ended   chan error                         // the result of reading; nil for a clean close
	unwatch func() bool
	burst   int // bytes sent over UDP since the last pause, with their overhead
}

// settleTime lets the error for the last write come back before a session is confirmed.
const settleTime = 200 * time.Millisecond

// UDP has no flow control, so a backlog is sent in bursts that fit the default buffer of a receiver's socket.
const (
	udpBurst    = 64 << 10
	udpOverhead = 1 << 10 // roughly what a datagram takes of that buffer, besides its text
	udpPause    = 5 * time.Millisecond
)

var errClosed = errors.New("the receiver closed the connection")

func newSocketSession(ctx context.Context, conn net.Conn, encode func([]byte, tasklog.Entry) []byte) *socketSession {
	s := &socketSession{conn: conn, network: conn.RemoteAddr().Network(), encode: encode, ended: make(chan error, 1)}
	s.unwatch = context.AfterFunc(ctx, func() { _ = conn.Close() })
	go func() {
		_, err := io.Copy(io.Discard, conn)
		s.ended <- err
	}()
	return s
}

func (s *socketSession) isDatagram() bool { return s.network == "udp" || s.network == "unixgram" }

func (s *socketSession) send(ctx context.Context, entries []tasklog.Entry) (confirmed bool, err error) {
	if err := s.conn.SetWriteDeadline(time.Now().Add(callTimeout)); err != nil {
		return false, err
	}
	var buf []byte
	for i, e := range entries {
		buf = s.encode(buf, e)
		if s.isDatagram() || len(buf) >= batchBytes || i == len(entries)-1 {
			if _, err := s.conn.Write(buf); err != nil {
				return false, err
			}
			if err := s.pace(ctx, len(buf)); err != nil {
				return false, err
			}
			//inplace:ok encode appends to buf
			buf = buf[:0]
		}
	}
	return s.network == "unixgram", nil
}

// pace pauses after each burst of UDP datagrams. The pause does not count against the write deadline.
func (s *socketSession) pace(ctx context.Context, sent int) error {
	if s.network != "udp" {
		return nil
	}
	if s.burst += sent + udpOverhead; s.burst < udpBurst {
		return nil
	}
	s.burst = 0
	if !ctxtime.Sleep(ctx, udpPause) {
		return ctx.Err()
	}
	return s.conn.SetWriteDeadline(time.Now().Add(callTimeout))
}

func (s *socketSession) confirm(context.Context) error {
	select {
	case err := <-s.ended:
		return cmp.Or(err, errClosed)
	case <-time.After(settleTime):
	}
	stream, ok := s.conn.(interface{ CloseWrite() error })
	if !ok || s.isDatagram() {
		return nil
	}
	err := cmp.Or(s.conn.SetDeadline(time.Now().Add(callTimeout)), stream.CloseWrite())
	if err == nil {
		err = <-s.ended
	}
	if err != nil {
		return fmt.Errorf("wait for the receiver to read all lines: %w", err)
	}
	return nil
}

func (s *socketSession) close() {
	s.unwatch()
	_ = s.conn.Close() // confirm has reported the result
}
