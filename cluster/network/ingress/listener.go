package ingress

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/sys/unix"
)

// Serve accepts connections until the listener is closed. Accepted connections stay open.
func (p *Proxy) Serve(kind Kind, tcp *net.TCPListener) error {
	var l net.Listener = listener{tcp, p, kind}
	if kind == HTTPS {
		l = tls.NewListener(l, &tls.Config{
			NextProtos: []string{"h2", "http/1.1", acmeProtocol},
			GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
				return p.config.Load().certificate(hello), nil // nil sends the alert unrecognized_name
			},
		})
	}
	return p.server.Serve(l)
}

type listener struct {
	*net.TCPListener
	proxy *Proxy
	kind  Kind
}

func (l listener) Accept() (net.Conn, error) {
	for {
		tcp, err := l.AcceptTCP()
		if err != nil {
			return nil, err
		}
		config := l.proxy.config.Load()
		c := &conn{Conn: tcp, tcp: tcp, proxy: l.proxy}
		isAccepted := l.proxy.connections.Add(1) <= maxConnections
		if l.kind == Internal {
			c.destination = originalDestination(tcp)
			c.site.Store(config.internal[c.destination])
			isAccepted = isAccepted && c.site.Load() != nil
		} else if config.ProxyProtocol && contains(config.TrustedProxies, parseAddr(tcp.RemoteAddr().String())) {
			c.Conn = proxyproto.NewConn(tcp, proxyproto.WithPolicy(proxyproto.REQUIRE))
		}
		if isAccepted {
			return c, nil
		}
		c.Close()
	}
}

// originalDestination returns the address that the client connected to, before any translation.
func originalDestination(tcp *net.TCPConn) netip.AddrPort {
	destination := tcp.LocalAddr().(*net.TCPAddr).AddrPort()
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // the connection is open
			// x/sys has no getter for a sockaddr_in, but this one returns enough bytes.
			if opt, err := unix.GetsockoptIPv6Mreq(int(fd), unix.SOL_IP, unix.SO_ORIGINAL_DST); err == nil {
				addr, port := [4]byte(opt.Multiaddr[4:]), binary.BigEndian.Uint16(opt.Multiaddr[2:])
				destination = netip.AddrPortFrom(netip.AddrFrom4(addr), port)
			}
		})
	}
	return destination
}

// conn is a client's connection. It is counted until it is closed, also after a protocol upgrade.
type conn struct {
	net.Conn
	tcp    *net.TCPConn
	proxy  *Proxy
	closed atomic.Bool

	destination netip.AddrPort       // of an internal connection
	site        atomic.Pointer[site] // the latest routes of destination
}

func (c *conn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(c.proxy.stall)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c *conn) CloseWrite() error { return c.tcp.CloseWrite() }

func (c *conn) Close() error {
	if !c.closed.Swap(true) {
		c.proxy.connections.Add(-1)
	}
	return c.Conn.Close()
}

// currentSite returns the routes of an internal connection. If they were removed, it returns the
// previous ones, which serve a last request before the client reconnects to the service directly.
func (c *conn) currentSite(config *config) (s *site, isRemoved bool) {
	if s = config.internal[c.destination]; s == nil {
		return c.site.Load(), true
	}
	c.site.Store(s)
	return s, false
}

type connKey struct{}

// withConn stores an internal connection in the context of its requests.
func withConn(ctx context.Context, accepted net.Conn) context.Context {
	if c, ok := accepted.(*conn); ok && c.destination.IsValid() {
		return context.WithValue(ctx, connKey{}, c)
	}
	return ctx
}
