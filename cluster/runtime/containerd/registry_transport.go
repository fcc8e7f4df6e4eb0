package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

const (
	defaultStallTimeout = time.Minute
	// A request waits out a Retry-After of up to inlineWait, at most inlineRetries times. Otherwise it fails, and so
	// do later requests to that server until the time has passed.
	inlineWait    = 2 * time.Second
	inlineRetries = 2
	defaultHold   = 30 * time.Second // after repeated 429 responses without Retry-After
)

var registryDialer = &net.Dialer{Timeout: 10 * time.Second, KeepAlive: 30 * time.Second, ControlContext: checkAddress}

// checkAddress implements [runtime.Unreviewed]. It sees resolved addresses, also those of redirects and token servers.
func checkAddress(ctx context.Context, _, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if runtime.IsUnreviewed(ctx) && (err != nil || at.Addr().Unmap().IsLinkLocalUnicast()) {
		return errors.New("link-local addresses are not allowed")
	}
	return nil
}

// sharedTransport keeps connections to registries that have no TLS settings of their own.
var sharedTransport = &http.Transport{
	Proxy:                 http.ProxyFromEnvironment,
	DialContext:           registryDialer.DialContext,
	TLSHandshakeTimeout:   10 * time.Second,
	ExpectContinueTimeout: 5 * time.Second,
	MaxIdleConns:          10,
	IdleConnTimeout:       30 * time.Second,
}

// holdError reports that a server asked to receive no requests for a while.
type holdError struct {
	host   string
	login  string // limits are per account, so the hold ends when the login changes
	status int
	until  time.Time
}

func (e *holdError) Error() string {
	until := e.until.UTC().Format(time.RFC3339)
	if e.status == http.StatusTooManyRequests {
		return fmt.Sprintf("registry %s is rate limiting this node (status 429); waiting until %s", e.host, until)
	}
	return fmt.Sprintf("registry %s is unavailable (status %d); waiting until %s", e.host, e.status, until)
}

// stallError reports that a server stopped sending.
type stallError struct {
	host  string
	after time.Duration
}

func (e *stallError) Error() string {
	return fmt.Sprintf("download stalled: no data from %s for %s", e.host, e.after)
}

// registryTransport adds a progress deadline and Retry-After handling to all registry and token requests.
type registryTransport struct {
	next    http.RoundTripper
	session *registrySession
}

func (t *registryTransport) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	defer func() { t.session.lastErr.Store(&err) }()
	t.session.lastStatus.Store(0)
	host, holds := req.URL.Host, &t.session.runtime.holds
	for attempt := 0; ; attempt++ {
		if err := t.waitForHold(req.Context(), host); err != nil {
			return nil, err
		}
		if resp, err = t.send(req); err != nil {
			return nil, err
		}
		wait, given := retryafter.Parse(resp.Header, time.Now())
		isPaused := resp.StatusCode == http.StatusServiceUnavailable && given
		if resp.StatusCode != http.StatusTooManyRequests && !isPaused {
			t.session.lastStatus.Store(int32(resp.StatusCode))
			return resp, nil
		}
		resp.Body.Close()
		isLast := attempt == inlineRetries || req.Method == http.MethodPost // its body is consumed
		if !given {
			wait = time.Second
			if isLast {
				wait = defaultHold
			}
		}
		hold := &holdError{host: host, login: t.login(host), status: resp.StatusCode, until: time.Now().Add(wait)}
		holds.Store(host, hold)
		if isLast {
			return nil, hold
		}
	}
}

// waitForHold returns nil once a request may be sent to host, or the hold if that is too far away.
func (t *registryTransport) waitForHold(ctx context.Context, host string) error {
	holds := &t.session.runtime.holds
	stored, _ := holds.Load(host)
	hold, ok := stored.(*holdError)
	if !ok {
		return nil
	}
	wait := time.Until(hold.until)
	if wait <= 0 || hold.login != t.login(host) {
		holds.CompareAndDelete(host, hold)
		return nil
	}
	if wait > inlineWait {
		return hold
	}
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// login identifies the accounts that may be used for host. It omits the secrets, which credential helpers rotate.
func (t *registryTransport) login(host string) (accounts string) {
	for l, err := range t.session.runtime.creds.candidates(host, t.session.user) {
		if err == nil {
			accounts += "user " + l.user + "\n"
		}
	}
	return accounts
}

// send makes one request, which fails with a stallError if the header or any part of the body is overdue.
func (t *registryTransport) send(req *http.Request) (*http.Response, error) {
	timeout := cmp.Or(t.session.runtime.o.Registries.StallTimeout, defaultStallTimeout)
	ctx, cancel := context.WithCancelCause(req.Context())
	timer := time.AfterFunc(timeout, func() { cancel(&stallError{req.URL.Host, timeout}) })
	resp, err := t.next.RoundTrip(req.WithContext(ctx))
	timer.Stop()
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
		cancel(nil)
		return nil, err
	}
	resp.Body = &watchedBody{ReadCloser: resp.Body, ctx: ctx, cancel: cancel, timer: timer, timeout: timeout}
	return resp, nil
}

// watchedBody runs the stall timer only during Read, so a slow disk does not count against the server.
type watchedBody struct {
	io.ReadCloser
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	timeout time.Duration
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	n, err := b.ReadCloser.Read(p)
	b.timer.Stop()
	if err != nil && !errors.Is(err, io.EOF) {
		err = cmp.Or(context.Cause(b.ctx), err)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
