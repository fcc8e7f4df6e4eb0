package git

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

// httpTransport sends the HTTP requests of Git and Git LFS, with the source's credentials, CA and deadlines.
type httpTransport struct {
	spec     Spec
	base     *url.URL
	user     string
	password string
	client   *http.Client
	pool     *pool
}

func openHTTP(spec Spec, l location, limits Limits) (*httpTransport, error) {
	base, err := url.Parse(l.String())
	if err != nil {
		return nil, fail(InvalidSource, "invalid URL", urlForms)
	}
	r := &httpTransport{spec: spec, base: base, user: l.user, password: l.password}
	if spec.Auth.Token != "" || l.user == "" {
		r.user = cmp.Or(spec.Auth.Username, l.user)
		r.password = cmp.Or(spec.Auth.Token, l.password)
	}
	if r.user == "" && r.password != "" {
		r.user = "git"
	}
	r.client = &http.Client{CheckRedirect: r.checkRedirect}
	if err := r.usePool(poolKey{l.address(), spec.Auth.CA, limits.Stall}); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *httpTransport) usePool(key poolKey) (err error) {
	r.pool = poolFor(key)
	r.client.Transport, err = r.pool.httpConnections()
	return err
}

// do sends a request. If the first one of a session gets no answer on a kept connection, it is repeated on a new one.
func (r *httpTransport) do(req *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(req.URL.Path, "/info/refs") {
		return r.client.Do(req)
	}
	var isReused atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { isReused.Store(info.Reused) }}
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(req.Context(), trace))
	timeout := time.AfterFunc(reuseTimeout, func() { // otherwise ctx ends with the operation, after the body is read
		if isReused.Load() {
			cancel()
		}
	})
	res, err := r.client.Do(req.WithContext(ctx))
	if timeout.Stop() || !isReused.Load() {
		return res, err
	}
	if err == nil {
		_ = res.Body.Close()
	}
	r.pool.retire()
	if err := r.usePool(r.pool.key); err != nil {
		return nil, err
	}
	return r.client.Do(req)
}

func (r *httpTransport) hasCredentials() bool { return r.user != "" || r.password != "" }

// bearerUser is the user name that has the token sent as a bearer token, as Bitbucket Data Center requires for the
// tokens of projects and repositories.
const bearerUser = "x-bearer"

func (r *httpTransport) authorize(req *http.Request) {
	if r.user == bearerUser && r.password != "" {
		req.Header.Set("Authorization", "Bearer "+r.password)
		return
	}
	req.SetBasicAuth(r.user, r.password)
}

// checkRedirect allows only redirects of the ref advertisement within the same origin, as for a renamed repository.
// Others would send credentials to, or trust, a server that the user did not name.
func (r *httpTransport) checkRedirect(req *http.Request, via []*http.Request) error {
	target := url.URL{Scheme: req.URL.Scheme, Host: req.URL.Host, Path: strings.TrimSuffix(req.URL.Path, "/info/refs")}
	to := printable(target.String(), 200)
	switch {
	case via[0].Method != http.MethodGet:
		return fail(Unreachable, "the server redirects the fetch to "+to, "update the source's URL")
	case !isSameOrigin(req.URL, r.base):
		return fail(Unreachable, "the server redirects to another site, "+to,
			"check the credentials; if the repository moved, set the source's URL to it")
	case len(via) >= 5:
		return fail(Unreachable, "the server redirects in a loop", "check the URL")
	}
	return nil
}

const hintAnonymous = "add a token with `gitopsctl source set NAME --token-file FILE`, even for a public repository"

// send adds the credentials to a request, and returns a response with status 200 or an error.
func (r *httpTransport) send(req *http.Request) (*http.Response, error) {
	if err := heldBy(r.spec.pollKey()); err != nil {
		return nil, err
	}
	if err := r.renewToken(req.Context()); err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", agentName)
	if r.hasCredentials() {
		r.authorize(req)
	}
	res, err := r.do(req)
	if err != nil {
		return nil, connectionError(err)
	}
	if res.StatusCode == http.StatusOK {
		return res, nil
	}
	defer res.Body.Close()
	if isOnlyAName := r.user != "" && r.password == ""; isOnlyAName && res.StatusCode == http.StatusUnauthorized && req.Method == http.MethodGet {
		r.user = "" // it is no token, and the repository may be public
		req.Header.Del("Authorization")
		return r.send(req)
	}
	failure := r.statusError(res.StatusCode)
	isAnonymousDownload := !r.hasCredentials() && strings.HasSuffix(req.URL.Path, "/git-upload-pack")
	if isAnonymousDownload && res.StatusCode == http.StatusUnauthorized { // the same session has listed the refs
		failure = fail(Unreachable, "the server refuses anonymous downloads for now (status 401)", hintAnonymous)
	}
	if wait, _ := retryafter.Parse(res.Header, time.Now()); wait > 0 {
		until := time.Now().Add(wait)
		failure = fail(Unreachable, fmt.Sprintf("the server is rate limiting requests or unavailable until %s (status %d)",
			until.UTC().Format(time.RFC3339), res.StatusCode), "poll less often, or use a webhook")
		defer holds.Store(r.spec.pollKey(), &hold{until, failure})
	}
	if message := r.serverMessage(res); message != "" {
		failure.Text += ": " + message
	}
	return nil, failure
}

// serverMessage returns the start of a plain text response, without credentials.
func (r *httpTransport) serverMessage(res *http.Response) string {
	if mediaType(res) != "text/plain" {
		return ""
	}
	body, _ := io.ReadAll(io.LimitReader(res.Body, 64<<10))
	encoded := strings.TrimPrefix(res.Request.Header.Get("Authorization"), "Basic ")
	return strings.TrimSuffix(printable(redact(string(body), append(r.spec.secrets(), encoded)), 300), ".")
}

func mediaType(res *http.Response) string {
	name, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	return strings.ToLower(strings.TrimSpace(name))
}

func (r *httpTransport) statusError(code int) *Error {
	switch code {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNonAuthoritativeInfo: // 203: a sign-in page
		if !r.hasCredentials() {
			return fail(AuthFailed, fmt.Sprintf("the server requires credentials (status %d) and none are set", code),
				"use --token-file with a token that can read the repository")
		}
		return fail(AuthFailed, fmt.Sprintf("the server rejected the user name and token (status %d)", code),
			"check that the token has not expired and can read this repository; some servers also need --username")
	case http.StatusNotFound, http.StatusGone:
		return fail(RepositoryNotFound, fmt.Sprintf("the server has no repository at this URL (status %d)", code), hintNotFound)
	case http.StatusTooManyRequests:
		return fail(Unreachable, "the server is rate limiting requests (status 429)",
			"poll less often, or use a webhook")
	}
	return fail(Unreachable, fmt.Sprintf("the server returned status %d", code), "")
}

// connectionError classifies a failure to connect or to send a request. It omits the URL, which net/http includes.
func connectionError(err error) error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	if uerr, ok := errors.AsType[*url.Error](err); ok {
		err = uerr.Err
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	var unknown x509.UnknownAuthorityError
	var host x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case errors.Is(err, io.EOF):
		return errNoAnswer
	case errors.As(err, &unknown):
		return fail(Unreachable, "the server's certificate is signed by an unknown authority",
			"pass your CA's certificate with --ca-file")
	case errors.As(err, &host):
		return fail(Unreachable, "the server's certificate does not match the host name",
			"use a host name that the certificate lists")
	case errors.As(err, &invalid):
		return fail(Unreachable, "the server's certificate is not valid: "+printable(invalid.Error(), 200),
			"renew it, or check this machine's clock")
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return fail(Unreachable, "the name "+printable(dns.Name, 100)+" cannot be resolved",
			"check the URL and this machine's DNS")
	}
	return fail(Unreachable, printable(err.Error(), 300), "")
}
