package sitecheck

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file sends one request to a task. Whatever the URL or a redirect says, it connects only to that task.

const (
	userAgent      = "gitopsd-check"
	requestTimeout = 10 * time.Second // including redirects
	startTimeout   = 2 * time.Second  // from the header to the first bytes of a page whose length is known
	maxRedirects   = 10
	maxPage        = 1 << 20 // bytes that are searched for a declared text
	maxHeader      = 64 << 10
	traefikPage    = "404 page not found\n"
)

var errLoop = errors.New("too many redirects")

// fetcher is the transport of one request.
type fetcher struct {
	discovery.Request
	addr netip.Addr
	// wantsCertificate is set once a server has asked for one.
	wantsCertificate *atomic.Bool
	certificate      *atomic.Pointer[sites.Certificate] // of the server
	jar              http.CookieJar                     // some sites redirect until they get their cookie back
}

// sendProbe sends a request or a handshake to an address. own has the machine's addresses.
func sendProbe(ctx context.Context, addr netip.Addr, probe api.SiteProbe, own []string, jars *cookieJars) api.SiteProbeResult {
	f := fetcher{
		Request:          probe.Request,
		addr:             addr,
		wantsCertificate: new(atomic.Bool),
		certificate:      new(atomic.Pointer[sites.Certificate]),
	}
	answer := state.AnswerIdle
	switch probe.Mode {
	case sites.ModeHandshake:
		f.shakeHands(ctx)
	case sites.ModeConnect:
		if f.isHung(ctx) {
			answer = state.AnswerTimeout
		}
	case sites.ModePoll:
		jar := jars.take(probe.Request)
		f.jar = jar
		if answer = f.fetchAsClient(ctx, own); answer[0] == '2' || answer[0] == '3' { // otherwise a cookie may be the cause
			jars.keep(probe.Request, jar)
		}
	default:
		f.jar = newCookieJar()
		answer = f.fetchAsClient(ctx, own)
	}
	return api.SiteProbeResult{Answer: answer, Certificate: f.certificate.Load()}
}

// fetchAsClient is like fetch. A program that refuses the name localhost is asked by the machine's IPv4 addresses too, as
// the clients of a published port do.
func (f fetcher) fetchAsClient(ctx context.Context, own []string) state.SiteAnswer {
	const badRequest, maxAddresses = "400", 8
	answer := f.fetch(ctx)
	if f.Host != "" {
		return answer
	}
	own = slices.DeleteFunc(slices.Clone(own), func(address string) bool { return strings.Contains(address, ":") })
	for i := 0; i < min(len(own), maxAddresses) && answer == badRequest; i++ {
		f.Host = own[i]
		answer = f.fetch(ctx)
	}
	f.certificate.Store(nil) // the name that clients use is unknown
	return answer
}

// shakeHands fetches only the certificate.
func (f fetcher) shakeHands(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := network.DialCheck(ctx, "tcp", netip.AddrPortFrom(f.addr, f.TLSPort).String())
	if err != nil {
		return
	}
	client := tls.Client(conn, f.tlsConfig(f.Host))
	defer client.Close()
	_ = client.HandshakeContext(ctx) // a server may show its certificate, and then demand one
}

// isHung reports whether a server ignores a connection that ends without a request. The kernel accepts connections for
// a hung program too, but only the program closes them.
func (f fetcher) isHung(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if f.Port == 0 {
		f.shakeHands(ctx)
		return ctx.Err() != nil
	}
	conn, err := network.DialCheck(ctx, "tcp", netip.AddrPortFrom(f.addr, f.Port).String())
	if err != nil {
		return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if tcp, isTCP := conn.(*net.TCPConn); isTCP && tcp.CloseWrite() == nil {
		_, _ = tcp.Read(make([]byte, 1)) // any reaction will do
	}
	return ctx.Err() != nil
}

// tlsConfig accepts any certificate. Answers are compared, and nothing secret is sent, so a private authority or a
// pending certificate does not matter.
func (f fetcher) tlsConfig(host string) *tls.Config {
	config := &tls.Config{ServerName: host, InsecureSkipVerify: true}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		f.wantsCertificate.Store(true)
		return new(tls.Certificate), nil
	}
	config.VerifyConnection = func(conn tls.ConnectionState) error {
		if isSeenByClients := f.Scheme == ""; isSeenByClients && len(conn.PeerCertificates) > 0 {
			leaf := conn.PeerCertificates[0]
			matches := leaf.VerifyHostname(host) == nil
			f.certificate.Store(&sites.Certificate{MatchesHost: matches, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter})
		}
		return nil
	}
	return config
}

// fetch returns the answer of a task. A proxy may serve a host with only one of its two schemes.
func (f fetcher) fetch(ctx context.Context) state.SiteAnswer {
	if f.Scheme != "" || f.TLSPort == 0 {
		return f.get(ctx, cmp.Or(f.Scheme, "http"))
	}
	isUnserved := func(a state.SiteAnswer) bool {
		return a == state.AnswerRefused || a == state.AnswerInvalid || a == state.AnswerDropped
	}
	secure := f.get(ctx, "https")
	if f.Port == 0 || !isUnserved(secure) && secure != state.AnswerNoRoute {
		return secure
	}
	f.certificate.Store(nil)
	plain := f.get(ctx, "http")
	if !isUnserved(plain) || secure == state.AnswerRefused && plain == state.AnswerDropped {
		return plain
	}
	return secure
}

// portOf returns the port that serves a scheme, or 0.
func (f fetcher) portOf(scheme string) (port uint16, isTLS bool) {
	switch {
	case scheme == f.Scheme:
		return max(f.Port, f.TLSPort), f.TLSPort != 0
	case f.Scheme == "" && scheme == "https":
		return f.TLSPort, true
	case f.Scheme == "" && scheme == "http":
		return f.Port, false
	}
	return 0, false
}

// RoundTrip implements [http.RoundTripper].
func (f fetcher) RoundTrip(in *http.Request) (*http.Response, error) {
	port, isTLS := f.portOf(in.URL.Scheme)
	out := in.Clone(in.Context())
	out.Host = in.URL.Host
	out.URL.Host = netip.AddrPortFrom(f.addr, port).String()
	out.URL.Scheme = map[bool]string{false: "http", true: "https"}[isTLS]
	out.Header.Set("User-Agent", userAgent)
	out.Header.Set("Accept", "*/*")
	if f.Scheme != "" {
		out.Header.Set("X-Forwarded-Proto", f.Scheme)
	}
	config := f.tlsConfig(in.URL.Hostname())
	transport := outbound.NewTransport(outbound.Options{TLS: config, Direct: true, Dial: network.DialCheck})
	transport.MaxResponseHeaderBytes = maxHeader
	if f.H2C {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	return transport.RoundTrip(out)
}

func (f fetcher) checkRedirect(next *http.Request, earlier []*http.Request) error {
	port, _ := f.portOf(next.URL.Scheme)
	isSameHost := strings.EqualFold(next.URL.Hostname(), earlier[0].URL.Hostname())
	isSamePort := next.URL.Port() == "" || next.URL.Port() == strconv.Itoa(int(port))
	switch {
	case f.StopsAtRedirect || port == 0 || !isSameHost || !isSamePort:
		return http.ErrUseLastResponse
	case len(earlier) >= maxRedirects:
		return errLoop
	}
	return nil
}

func (f fetcher) get(ctx context.Context, scheme string) state.SiteAnswer {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+cmp.Or(f.Host, "localhost")+f.Path, nil)
	if err != nil {
		return state.AnswerInvalid
	}
	response, err := (&http.Client{Transport: f, CheckRedirect: f.checkRedirect, Jar: f.jar}).Do(request)
	switch {
	case err == nil:
		defer response.Body.Close()
		return f.read(response, cancel)
	case errors.Is(err, errLoop):
		return state.AnswerLoop
	case errors.Is(err, syscall.ECONNREFUSED):
		return state.AnswerRefused
	case ctx.Err() != nil:
		return state.AnswerTimeout
	case f.wantsCertificate.Swap(false):
		return state.AnswerCertificate
	case isDropped(err):
		return state.AnswerDropped
	}
	return state.AnswerInvalid
}

// isDropped reports whether a server has ended a connection or a TLS handshake, and sent nothing else.
func isDropped(err error) bool {
	var failure *net.OpError
	isAlert := errors.As(err, &failure) && failure.Op == "remote error"
	return isAlert || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// read reads as little of a page as it can, because that may be a stream.
func (f fetcher) read(response *http.Response, cancel func()) state.SiteAnswer {
	needsText := f.Text != "" && response.StatusCode < http.StatusInternalServerError
	limit := min(max(response.ContentLength, 0), int64(len(traefikPage))+1)
	if needsText {
		limit = maxPage
	} else {
		defer time.AfterFunc(startTimeout, cancel).Stop()
	}
	page, err := io.ReadAll(io.LimitReader(response.Body, limit))
	switch {
	case response.StatusCode == http.StatusNotFound && string(page) == traefikPage:
		return state.AnswerNoRoute
	case needsText && !bytes.Contains(page, []byte(f.Text)):
		return state.AnswerWrongText
	case errors.Is(err, context.Canceled):
		return state.AnswerStalled
	case err != nil && !needsText:
		return state.AnswerInvalid
	}
	return state.SiteAnswer(strconv.Itoa(response.StatusCode))
}
