package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
)

// Address says where the UI listens.
type Address struct {
	Listen   string // host:port
	URL      string // as browsers see it; empty derives it from the listener
	CertFile string
	KeyFile  string
}

// Check validates the address. Plain HTTP is allowed only on loopback.
func (a Address) Check() error {
	host, _, err := net.SplitHostPort(a.Listen)
	isWildcard := host == "" || net.ParseIP(host).IsUnspecified()
	switch {
	case err != nil:
		return fmt.Errorf("--ui %q: must be an address such as 127.0.0.1:7480", a.Listen)
	case (a.CertFile == "") != (a.KeyFile == ""):
		return errors.New("--ui-cert-file and --ui-key-file must be set together")
	case a.CertFile == "" && !isLoopback(host):
		return fmt.Errorf("--ui %s: TLS is required; set --ui-cert-file and --ui-key-file, or use 127.0.0.1", a.Listen)
	case a.URL == "" && isWildcard:
		return fmt.Errorf("--ui %s: the host name is unknown; set --ui-url", a.Listen)
	case a.URL == "":
		return nil
	}
	u, err := url.Parse(a.URL)
	if err != nil || !isSecureURL(u) || strings.TrimSuffix(a.URL, "/") != u.Scheme+"://"+u.Host {
		return errors.New("--ui-url: must be https://HOST[:PORT] without a path; http is allowed only on loopback")
	}
	return nil
}

// Open returns the listener and the URL for [Config].
func (a Address) Open(ctx context.Context) (net.Listener, *url.URL, error) {
	return a.OpenWith(func(address string) (net.Listener, error) {
		return new(net.ListenConfig).Listen(ctx, "tcp", address)
	})
}

// OpenWith is like [Address.Open], with the function that opens the TCP listener.
func (a Address) OpenWith(listen func(address string) (net.Listener, error)) (net.Listener, *url.URL, error) {
	if err := a.Check(); err != nil {
		return nil, nil, err
	}
	l, err := listen(a.Listen)
	if err != nil {
		return nil, nil, fmt.Errorf("--ui %s: %w; use a free address", a.Listen, err)
	}
	host, _, _ := net.SplitHostPort(a.Listen)
	_, port, _ := net.SplitHostPort(l.Addr().String())
	u := &url.URL{Scheme: "http", Host: net.JoinHostPort(host, port)}
	if a.CertFile != "" {
		config, err := a.tlsConfig()
		if err != nil {
			return nil, nil, errors.Join(fmt.Errorf("--ui-cert-file, --ui-key-file: %w", err), l.Close())
		}
		l, u.Scheme = tls.NewListener(l, config), "https"
	}
	if a.URL != "" {
		u, _ = url.Parse(strings.TrimSuffix(a.URL, "/")) // checked above
	}
	return l, u, nil
}

// tlsConfig reads the files at each handshake, so that a renewal needs no restart. While they do
// not match, the last valid pair is used.
func (a Address) tlsConfig() (*tls.Config, error) {
	var current atomic.Pointer[tls.Certificate]
	reload := func() error {
		pair, err := tls.LoadX509KeyPair(a.CertFile, a.KeyFile)
		if err == nil {
			current.Store(&pair)
		}
		return err
	}
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		_ = reload()
		return current.Load(), nil
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: get}, reload()
}
