// Package outbound builds the HTTP clients with which the agent calls other systems, and their pools of trusted CAs.
package outbound

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"time"
)

// Options describe a client. The zero value uses the environment's proxy and one connection for each request.
type Options struct {
	TLS         *tls.Config   // as in net/http, HTTP/2 is used only if this is nil
	Timeout     time.Duration // of a whole request; 0 leaves it to the request's context
	Direct      bool          // ignore HTTPS_PROXY and HTTP_PROXY
	KeepAlive   bool          // reuse connections
	IdleTimeout time.Duration // of a kept connection; 0 is no limit
	// Dial, if set, opens the connections.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// NewClient returns a client that follows no redirect, which could pass credentials on or turn a POST into a GET.
func NewClient(o Options) *http.Client {
	return &http.Client{
		Transport:     NewTransport(o),
		Timeout:       o.Timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// NewTransport returns the transport of [NewClient]. It does not apply o.Timeout.
func NewTransport(o Options) *http.Transport {
	t := &http.Transport{TLSClientConfig: o.TLS, DisableKeepAlives: !o.KeepAlive, IdleConnTimeout: o.IdleTimeout}
	t.DialContext = o.Dial
	if !o.Direct {
		t.Proxy = http.ProxyFromEnvironment
	}
	return t
}

// Roots returns a pool of only the certificates in a PEM text, or nil, which means the system's, if the text is empty.
// A text without a certificate gives a pool that trusts nothing.
func Roots(pem string) *x509.CertPool {
	if pem == "" {
		return nil
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(pem))
	return pool
}

// Trusting returns a TLS configuration with [Roots], or nil if the text is empty.
func Trusting(pem string) *tls.Config {
	if pem == "" {
		return nil
	}
	return &tls.Config{RootCAs: Roots(pem)}
}

// HasCertificate reports whether a PEM text contains a valid certificate.
func HasCertificate(pem string) bool { return x509.NewCertPool().AppendCertsFromPEM([]byte(pem)) }
