package ingress

import (
	"context"
	"crypto/sha256"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"golang.org/x/crypto/bcrypt"
)

const (
	authTimeout = 10 * time.Second
	maxAuthBody = 1 << 20
)

// framingHeaders describe one message or connection, and are not copied to another.
var framingHeaders = []string{"Connection", "Content-Length", "Expect", "Keep-Alive", "Te", "Trailer", "Upgrade"}

// admitClient applies the allow list and the rate limit. Like the other checks in this file, it has
// responded if it returns false.
func (x *exchange) admitClient() bool {
	if len(x.route.allowed) > 0 && !contains(x.route.allowed, x.client) {
		return x.reject(http.StatusForbidden, "the client address is not allowed")
	}
	if wait := x.route.rates.take(x.client, x.start); wait > 0 {
		x.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
		return x.reject(http.StatusTooManyRequests, "too many requests")
	}
	return true
}

func (x *exchange) checkPassword() bool {
	if x.route.BasicAuth == "" {
		return true
	}
	user, password, ok := x.in.BasicAuth()
	if !ok || !x.isValidLogin(user, password) {
		x.Header().Set("WWW-Authenticate", `Basic realm="`+x.route.Host+`", charset="UTF-8"`)
		return x.reject(http.StatusUnauthorized, "authentication is required")
	}
	x.identity = http.Header{"Authorization": nil, "X-Forwarded-User": {user}}
	return true
}

func (x *exchange) isValidLogin(user, password string) bool {
	hash, known := x.route.Users[user]
	digest := sha256.Sum256([]byte(hash + password))
	if last, _ := x.route.logins.Load(user); known && last == digest {
		return true
	}
	if !known { // take as long as for a known user
		for _, hash = range x.route.Users {
			break
		}
	}
	select {
	case x.proxy.hashing <- struct{}{}:
		defer func() { <-x.proxy.hashing }()
	case <-x.in.Context().Done():
		return false
	}
	if bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) != nil || !known {
		return false
	}
	x.route.logins.Store(user, digest)
	return true
}

// checkForwardAuth admits the request if the authentication service responds with 2xx, and passes
// any other response to the client.
func (x *exchange) checkForwardAuth() bool {
	if x.route.ForwardAuth == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(x.in.Context(), authTimeout)
	defer cancel()
	var t try
	defer t.end()
	if x.err = x.requestApproval(ctx, &t); x.err != nil {
		return x.reject(http.StatusServiceUnavailable, "the authentication service is not available")
	}
	header, body := t.response.Header, io.LimitReader(t.response.Body, maxAuthBody)
	if t.response.StatusCode/100 != 2 {
		maps.Copy(x.Header(), withoutFraming(header))
		x.WriteHeader(t.response.StatusCode)
		_, x.err = io.Copy(x, body)
		return false
	}
	_, _ = io.Copy(io.Discard, body) // only to reuse the connection
	if x.identity == nil {
		x.identity = http.Header{}
	}
	for _, name := range x.route.ForwardAuth.CopyHeaders {
		x.identity[name] = header[name]
	}
	x.Header()["Set-Cookie"] = header["Set-Cookie"] // a refreshed session
	return true
}

// requestApproval tries up to two tasks of the authentication service and stores the result in t.
func (x *exchange) requestApproval(ctx context.Context, t *try) error {
	for tried := []*backend{}; ; tried = append(tried, t.backend) {
		t.end()
		b := x.route.authPool.stable.pick(tried, never)
		if b == nil {
			return errNoTask
		}
		url := "http://" + b.host + x.route.ForwardAuth.Path
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
		if err != nil {
			return err
		}
		req.Header = withoutFraming(x.in.Header.Clone())
		x.setForwarded(req.Header)
		req.Header.Set("X-Forwarded-Host", x.in.Host) // the host that selected the route
		req.Header.Set("X-Forwarded-Method", x.in.Method)
		req.Header.Set("X-Forwarded-Uri", x.in.URL.RequestURI())
		if err = t.send(b, req, 0); err == nil || len(tried) > 0 {
			return err
		}
	}
}

func withoutFraming(header http.Header) http.Header {
	maps.DeleteFunc(header, func(name string, _ []string) bool { return slices.Contains(framingHeaders, name) })
	return header
}
