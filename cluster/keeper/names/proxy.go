package names

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// maxProxied bounds the TCP connections of all ports together.
	maxProxied = 4096
	// maxPeers bounds the UDP clients of one port; peerIdle is how long one is remembered.
	maxPeers = 1024
	peerIdle = 60 * time.Second

	dialTimeout = 3 * time.Second
	// soleDialTimeout applies if there is no other backend to try. It covers the wait for the successor in an update.
	soleDialTimeout = 21 * time.Second
)

// PublicClientMark is the packet mark of the connections that the proxy opens for clients with a public address. The
// firewall gives them a source that is not private either.
const PublicClientMark = 0x20

// ClientSourceMark is the packet mark of the connections that the proxy opens from the address of their client. The
// firewall returns their replies to it.
const ClientSourceMark = 0x21

// ipv6Transparent is IPV6_TRANSPARENT, which lets a socket use an address that the host does not have.
const ipv6Transparent = 0x4b

// dial connects to a backend for a client: from the client's address if the backend listens on IPv6, and otherwise over IPv4.
func (p *proxy) dial(
	ctx context.Context, protocol string, client netip.Addr, backend netip.AddrPort, timeout time.Duration,
) (net.Conn, error) {
	d := net.Dialer{Timeout: timeout}
	direct, listens := p.port.Load().IPv6[backend.Addr()]
	isPrivate := client.IsPrivate() || client.IsLoopback() || client.IsLinkLocalUnicast()
	switch {
	case listens && client.IsGlobalUnicast() && client != direct:
		backend = netip.AddrPortFrom(direct, backend.Port())
		d.Control = markSocket(ClientSourceMark)
		d.LocalAddr = &net.TCPAddr{IP: client.AsSlice()}
		if protocol == "udp" {
			d.LocalAddr = &net.UDPAddr{IP: client.AsSlice()}
		}
	case !isPrivate:
		d.Control = markSocket(PublicClientMark)
	}
	return d.DialContext(ctx, protocol, backend.String())
}

// markSocket returns a [net.Dialer.Control] that prepares a socket for one of the two marks.
func markSocket(mark int) func(_, _ string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var refused error
		err := c.Control(func(fd uintptr) {
			refused = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_MARK, mark)
			if refused == nil && mark == ClientSourceMark {
				refused = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IPV6, ipv6Transparent, 1)
			}
		})
		return errors.Join(err, refused)
	}
}

type proxyKey struct {
	addr     netip.Addr
	port     uint16
	protocol string
}

// proxy serves one published port on IPv6. It terminates connections and opens new ones to the tasks.
type proxy struct {
	listener io.Closer
	port     atomic.Pointer[Port]
	turn     atomic.Uint32
}

func (p *proxy) close() { p.listener.Close() }

// pick gives the backends in the order in which to try them.
func (p *proxy) pick() []netip.AddrPort {
	all := p.port.Load().Backends
	if len(all) == 0 {
		return nil
	}
	i := int(p.turn.Add(1)) % len(all)
	return slices.Concat(all[i:], all[:i])
}

// reconcileProxies reconciles the proxies with the table. A port without backends has no listener, so connections are
// refused, as on IPv4. Open connections to a removed port or backend continue.
func (s *server) reconcileProxies(ctx context.Context, d *directory, tried map[string]struct{}) {
	want := map[proxyKey]*Port{}
	for _, p := range d.table.Ports {
		if len(p.Backends) > 0 {
			want[proxyKey{p.Address, p.Port, p.Protocol}] = &p
		}
	}
	for key, p := range s.proxies {
		if want[key] == nil {
			p.close()
			delete(s.proxies, key)
		}
	}
	for key, port := range want {
		p := s.proxies[key]
		if p != nil {
			p.port.Store(port)
			continue
		}
		p = &proxy{}
		p.port.Store(port)
		at := net.JoinHostPort(key.addr.String(), strconv.Itoa(int(key.port)))
		if err := s.open(ctx, p, key.protocol, at); err != nil {
			s.bindFailed(tried, "published IPv6 port", at+"/"+key.protocol, err)
			continue
		}
		s.proxies[key] = p
	}
}

func (s *server) open(ctx context.Context, p *proxy, protocol, at string) error {
	var lc net.ListenConfig
	if protocol == "udp" {
		conn, err := lc.ListenPacket(ctx, "udp6", at)
		if err != nil {
			return err
		}
		p.listener = conn
		s.running.Go(func() { p.relay(ctx, conn.(*net.UDPConn)) })
		return nil
	}
	l, err := lc.Listen(ctx, "tcp6", at)
	if err != nil {
		return err
	}
	p.listener = l
	s.running.Go(func() {
		for {
			c, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil { // out of file descriptors until other connections close
				s.log.Warn("failed to accept a connection on a published port", "address", at, "error", err)
				select {
				case <-time.After(100 * time.Millisecond):
					continue
				case <-ctx.Done():
					return
				}
			}
			select {
			case s.proxied <- struct{}{}:
			default:
				c.Close()
				continue
			}
			s.running.Go(func() {
				defer func() { <-s.proxied }()
				p.connect(ctx, c.(*net.TCPConn))
			})
		}
	})
	return nil
}

// connect joins a client with the first backend that answers, until both sides are done or ctx ends.
func (p *proxy) connect(ctx context.Context, client *net.TCPConn) {
	defer client.Close()
	var backend *net.TCPConn
	from, _ := client.RemoteAddr().(*net.TCPAddr)
	order, timeout := p.pick(), dialTimeout
	if len(order) == 1 {
		timeout = soleDialTimeout
	}
	for _, at := range order {
		c, err := p.dial(ctx, "tcp", from.AddrPort().Addr(), at, timeout)
		if err == nil {
			backend = c.(*net.TCPConn)
			break
		}
	}
	if backend == nil {
		_ = client.SetLinger(0) // reset, so that the client does not see an empty response
		return
	}
	defer backend.Close()
	defer context.AfterFunc(ctx, func() { client.Close(); backend.Close() })()
	var both sync.WaitGroup
	both.Go(func() { copyHalf(backend, client) })
	both.Go(func() { copyHalf(client, backend) })
	both.Wait()
}

// copyHalf copies one direction and propagates the half-close. An error closes both directions, because the other side
// would wait forever.
func copyHalf(to, from *net.TCPConn) {
	if _, err := io.Copy(to, from); err != nil {
		to.Close()
		from.Close()
		return
	}
	_ = to.CloseWrite()
}

// client identifies a UDP client by its source and the local address that it sent to. On a multihomed host, a client
// discards a reply from another address.
type client struct {
	from netip.AddrPort
	at   string // the local address, as an IPV6_PKTINFO control message
}

// peer is the connection to a backend for one client.
type peer struct {
	*net.UDPConn
	backend netip.AddrPort
	used    atomic.Int64 // when a datagram passed last, in nanoseconds
}

// datagrams pools buffers. A waiting reader holds none, because a thousand clients would otherwise need 64 MB.
var datagrams = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// pass waits for a datagram of the backend, and hands it to send.
func (c *peer) pass(send func([]byte) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	_ = c.SetReadDeadline(time.Now().Add(peerIdle))
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		b := datagrams.Get().(*[64 << 10]byte)
		defer datagrams.Put(b)
		n, err := syscall.Read(int(fd), b[:])
		if errors.Is(err, syscall.EAGAIN) {
			return false
		}
		failed = err
		if err == nil {
			failed = send(b[:n])
		}
		return true
	})
	c.used.Store(time.Now().UnixNano())
	return cmp.Or(err, failed)
}

// relay serves a UDP port: a client keeps its backend while it sends, unless the backend is gone.
func (p *proxy) relay(ctx context.Context, conn *net.UDPConn) {
	if raw, err := conn.SyscallConn(); err == nil { // without PKTINFO, the kernel chooses the reply's source address
		_ = raw.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IPV6, syscall.IPV6_RECVPKTINFO, 1)
		})
	}
	var mu sync.Mutex
	peers := map[client]*peer{}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range peers {
			c.Close()
		}
	}()
	find := func(who client) *peer {
		mu.Lock()
		defer mu.Unlock()
		c := peers[who]
		if c != nil && slices.Contains(p.port.Load().Backends, c.backend) {
			return c
		}
		order := p.pick()
		if len(order) == 0 {
			return nil
		}
		if c == nil && len(peers) >= maxPeers { // evict the least recently used: every DNS query has a new source port
			var old client
			for k, other := range peers {
				if c == nil || other.used.Load() < c.used.Load() {
					old, c = k, other
				}
			}
			delete(peers, old)
		}
		if c != nil {
			c.Close()
		}
		up, err := p.dial(ctx, "udp", who.from.Addr(), order[0], dialTimeout)
		if err != nil {
			return nil
		}
		c = &peer{UDPConn: up.(*net.UDPConn), backend: order[0]}
		peers[who] = c
		readers.Go(func() {
			for {
				err := c.pass(func(b []byte) error {
					_, _, err := conn.WriteMsgUDPAddrPort(b, []byte(who.at), who.from)
					return err
				})
				if err != nil {
					break
				}
			}
			c.Close()
			mu.Lock()
			defer mu.Unlock()
			if peers[who] == c {
				delete(peers, who)
			}
		})
		return c
	}
	control := make([]byte, syscall.CmsgSpace(syscall.SizeofInet6Pktinfo))
	forward := func() {
		b := datagrams.Get().(*[64 << 10]byte)
		defer datagrams.Put(b)
		n, controlLen, _, from, err := conn.ReadMsgUDPAddrPort(b[:], control)
		if err != nil {
			return
		}
		if link := syscall.CmsgLen(net.IPv6len); controlLen > link { // clear the interface index: the reply may take another route
			clear(control[link:controlLen])
		}
		if c := find(client{from, string(control[:controlLen])}); c != nil {
			now := time.Now()
			c.used.Store(now.UnixNano())
			_ = c.SetReadDeadline(now.Add(peerIdle))
			_, _ = c.Write(b[:n]) // a datagram may be lost
		}
	}
	for awaitDatagram(conn) == nil {
		forward()
	}
}

// awaitDatagram waits without a buffer, because a range can have thousands of idle ports. It fails once conn is closed.
func awaitDatagram(conn *net.UDPConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), nil, syscall.MSG_PEEK)
		return !errors.Is(err, syscall.EAGAIN)
	})
}
