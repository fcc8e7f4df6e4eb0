package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Transport carries packets and streams between nodes. Gossip encrypts what it sends through it.
type Transport interface {
	// Addr is where packets and streams of others arrive.
	Addr() netip.AddrPort
	// Send sends a packet of up to 1400 bytes. It may get lost; an error is known loss. It must not wait for the receiver, and not keep the packet.
	Send(packet []byte, to string) error
	// Receive waits for a packet, which is the caller's then. After Close it returns an error that is net.ErrClosed.
	Receive() (packet []byte, from net.Addr, err error)
	// Dial opens a stream to host:port.
	Dial(ctx context.Context, to string) (net.Conn, error)
	// Accept waits for a stream. After Close it returns an error that is net.ErrClosed.
	Accept() (net.Conn, error)
	// Close ends Receive and Accept; streams stay open.
	Close() error
}

const (
	// maxPacket is above what memberlist sends in one, by far.
	maxPacket = 4096
	// maxStreams bounds the inbound streams, and maxStreamBytes the bytes read from each. memberlist would read up to
	// 20 MiB before it authenticates the sender. The push/pull state of maxMembers nodes fits in the limit.
	maxStreams     = 128
	maxStreamBytes = 2 << 20
)

// sockets is the Transport of UDP and TCP on one port.
type sockets struct {
	tcp *net.TCPListener
	udp *net.UDPConn
	buf [maxPacket + 1]byte
}

// listen opens both sockets. Port 0 stands for one that is free for both.
func listen(bind string) (*sockets, error) {
	at, err := netip.ParseAddrPort(bind)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: it must be an IP address and a port", bind)
	}
	for tries := 0; ; tries++ {
		tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
		if err != nil {
			return nil, err
		}
		bound := tcp.Addr().(*net.TCPAddr).AddrPort()
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(at.Addr(), bound.Port())))
		if err == nil {
			// Buffer one second of packets from 100 nodes in case this process stalls. The kernel may cap the size.
			_ = udp.SetReadBuffer(1 << 20)
			return &sockets{tcp: tcp, udp: udp}, nil
		}
		err = errors.Join(err, tcp.Close())
		if at.Port() != 0 || tries >= 10 {
			return nil, err
		}
	}
}

func (s *sockets) Addr() netip.AddrPort {
	at := s.tcp.Addr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

func (s *sockets) Send(packet []byte, to string) error {
	at, err := netip.ParseAddrPort(to)
	if err != nil {
		return err
	}
	_, err = s.udp.WriteToUDPAddrPort(packet, at)
	return err
}

func (s *sockets) Receive() ([]byte, net.Addr, error) {
	n, from, err := s.udp.ReadFromUDPAddrPort(s.buf[:])
	if err != nil {
		return nil, nil, err
	}
	return append([]byte(nil), s.buf[:n]...), net.UDPAddrFromAddrPort(from), nil
}

func (s *sockets) Dial(ctx context.Context, to string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", to)
}

func (s *sockets) Accept() (net.Conn, error) { return s.tcp.Accept() }

func (s *sockets) Close() error { return errors.Join(s.tcp.Close(), s.udp.Close()) }

// transportAdapter adapts a Transport to memberlist. It tracks open streams, so that Shutdown can unblock their users.
type transportAdapter struct {
	Transport
	advertise netip.AddrPort
	inspector inspector
	log       *slog.Logger
	packets   chan *memberlist.Packet
	streams   chan net.Conn

	ctx  context.Context // ends with Shutdown
	end  context.CancelFunc
	work sync.WaitGroup

	mu       sync.Mutex
	open     map[net.Conn]bool
	accepted int
}

func newTransportAdapter(t Transport, advertise netip.AddrPort, ring *memberlist.Keyring, log *slog.Logger) *transportAdapter {
	c := &transportAdapter{
		Transport: t, advertise: advertise, inspector: inspector{ring}, log: log,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), open: map[net.Conn]bool{},
	}
	c.ctx, c.end = context.WithCancel(context.Background())
	c.work.Go(c.receive)
	c.work.Go(c.accept)
	return c
}

func (c *transportAdapter) receive() {
	for {
		b, from, err := c.Receive()
		if err != nil {
			if !c.shouldRetry("read a packet", err) {
				return
			}
			continue
		}
		if len(b) > maxPacket {
			continue
		}
		if err := c.inspector.checkPacket(b); err != nil {
			c.log.Debug("rejected a gossip packet", "from", from, "error", err)
			continue
		}
		select {
		case c.packets <- &memberlist.Packet{Buf: b, From: from, Timestamp: time.Now()}:
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *transportAdapter) accept() {
	for {
		conn, err := c.Accept()
		if err != nil {
			if !c.shouldRetry("accept a stream", err) {
				return
			}
			continue
		}
		s := c.track(conn, true)
		if s == nil {
			continue
		}
		select {
		case c.streams <- s:
		case <-c.ctx.Done():
			_ = s.Close() // memberlist no longer accepts streams
			return
		}
	}
}

// shouldRetry reports whether to continue after a socket error. It pauses first, because errors such as running out of
// file descriptors persist.
func (c *transportAdapter) shouldRetry(what string, err error) bool {
	if c.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
		return false
	}
	c.log.Warn("gossip socket failed; retrying", "step", what, "error", err)
	return ctxtime.Sleep(c.ctx, time.Second)
}

// track registers an open stream. It closes the stream and returns nil at the stream limit or after Shutdown.
func (c *transportAdapter) track(conn net.Conn, accepted bool) net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil || accepted && c.accepted >= maxStreams {
		_ = conn.Close() // the peer sees the connection close
		return nil
	}
	s := &stream{Conn: conn, of: c, accepted: accepted}
	c.open[s] = true
	if accepted {
		c.accepted++
	}
	return s
}

func (c *transportAdapter) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return c.advertise.Addr().AsSlice(), int(c.advertise.Port()), nil
}

func (c *transportAdapter) WriteTo(b []byte, to string) (time.Time, error) {
	if c.ctx.Err() != nil {
		return time.Time{}, net.ErrClosed
	}
	now := time.Now()
	return now, c.Send(b, to)
}

func (c *transportAdapter) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return c.WriteTo(b, to.Addr)
}

func (c *transportAdapter) PacketCh() <-chan *memberlist.Packet { return c.packets }
func (c *transportAdapter) StreamCh() <-chan net.Conn           { return c.streams }

func (c *transportAdapter) DialTimeout(to string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	conn, err := c.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	if s := c.track(conn, false); s != nil {
		return s, nil
	}
	return nil, net.ErrClosed
}

func (c *transportAdapter) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return c.DialTimeout(to.Addr, timeout)
}

// Shutdown closes the port and all streams, and waits for the two loops.
func (c *transportAdapter) Shutdown() error {
	c.mu.Lock()
	c.end()
	open := make([]net.Conn, 0, len(c.open))
	for s := range c.open {
		open = append(open, s)
	}
	c.mu.Unlock()
	err := c.Close()
	for _, s := range open {
		_ = s.Close() // its user closes it too and has the error
	}
	c.work.Wait()
	return err
}

type stream struct {
	net.Conn
	of       *transportAdapter
	accepted bool
	message  io.Reader // nil until it was received and checked
}

// Read returns the one message of the stream. memberlist calls it from one goroutine at a time.
func (s *stream) Read(b []byte) (int, error) {
	if s.message == nil {
		message, err := s.of.inspector.readStream(s.Conn)
		s.message = bytes.NewReader(message)
		if err != nil {
			return 0, err
		}
	}
	return s.message.Read(b)
}

func (s *stream) Close() error {
	s.of.mu.Lock()
	if s.of.open[s] {
		delete(s.of.open, s)
		if s.accepted {
			s.of.accepted--
		}
	}
	s.of.mu.Unlock()
	return s.Conn.Close()
}
