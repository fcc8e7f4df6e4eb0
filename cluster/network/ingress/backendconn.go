package ingress

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// earlyResponseWait is how long a failed write waits for the response that a task sent before it closed the connection.
const earlyResponseWait = 500 * time.Millisecond

// connSet holds the open connections to one task.
type connSet struct {
	mu   sync.Mutex
	open map[*backendConn]bool
}

func (s *connSet) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	raw, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	c := &backendConn{Conn: raw, set: s, closed: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*backendConn]bool{}
	}
	s.open[c] = true
	return c, nil
}

// PinOf identifies a certificate.
func PinOf(c *x509.Certificate) string { return fmt.Sprintf("%x", sha256.Sum256(c.Raw)) }

// dialTLS returns a dialer that adds TLS. A task is identified by its address, which the cluster assigned; the
// certificates of such services are self-signed.
func (s *connSet) dialTLS(serverName, pin string) func(context.Context, string, string) (net.Conn, error) {
	config := &tls.Config{ServerName: serverName, InsecureSkipVerify: true}
	config.VerifyConnection = func(c tls.ConnectionState) error {
		if pin != "" && PinOf(c.PeerCertificates[0]) != pin {
			return errors.New("another program listens on the port")
		}
		return nil
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := s.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, headerTimeout)
		defer cancel()
		c := tls.Client(raw, config)
		if err := c.HandshakeContext(ctx); err != nil {
			raw.Close()
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		return c, nil
	}
}

// closeAll also ends the requests and WebSockets in progress.
func (s *connSet) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		c.Conn.Close() // its user gets an error and calls Close
	}
}

// backendConn is a connection to a task.
type backendConn struct {
	net.Conn
	set    *connSet
	closed chan struct{}
}

// Write delays an error. A task that rejects an upload may close the connection without reading it, and net/http would
// report the failed write instead of the response.
func (c *backendConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		select {
		case <-c.closed:
		case <-time.After(earlyResponseWait):
		}
	}
	return n, err
}

// CloseWrite passes on the half-close of an upgraded connection.
func (c *backendConn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

func (c *backendConn) Close() error {
	c.set.mu.Lock()
	if c.set.open[c] {
		delete(c.set.open, c)
		close(c.closed)
	}
	c.set.mu.Unlock()
	return c.Conn.Close()
}
