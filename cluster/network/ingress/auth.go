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
)

const (
	authTimeout = 10 * time.Second
	maxAuthBody = 1 << 20
)

// framingHeaders describe one message or connection, and are not copied to another.
var framingHeaders = []string{"Connection", "Content-Length", "Expect", "Keep-Alive", "Te", "Trailer", "Upgrade"}

// passes reports whether all of the route's rules pass a check. Each check has responded if it returns false.
func (x *exchange) passes(check func(*exchange, *route) bool) bool {
	for _, rule := range x.route.rules {
		if !check(x, rule) {
			return false
		}
	}
	return true
}

// admitClient applies the allow list and the rate limit.
func (x *exchange) admitClient(rule *route) bool {
	if rule.IsClosed {
		return x.reject(http.StatusServiceUnavailable, "an access rule of the route is not defined")
	}
	if len(rule.allowed) > 0 && !contains(rule.allowed, x.client) {
		return x.reject(http.StatusForbidden, "the client address is not allowed")
	}
	if wait := rule.rates.take(x.client, x.start); wait > 0 {
		x.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
		return x.reject(http.StatusTooManyRequests, "too many requests")
	}
	return true
}

func (x *exchange) checkPassword(rule *route) bool {
	if rule.BasicAuth == "" {
		return true
	}
	user, password, ok := x.in.BasicAuth()
	if !ok || !x.isValidLogin(rule, user, password) {
		x.Header().Set("WWW-Authenticate", `Basic realm="`+x.route.Host+`", charset="UTF-8"`)
		return x.reject(http.StatusUnauthorized, "authentication is required")
	}
	x.identity = http.Header{"Authorization": nil, "X-Forwarded-User": {user}}
	return true
}

func (x *exchange) isValidLogin(rule *route, user, password string) bool {
	hash, known := rule.Users[user]
	digest := sha256.Sum256([]byte(hash + password))
	if last, _ := rule.logins.Load(user); known && last == digest {
		return true
	}
	if !known { // take as long as for a known user
		for _, hash = range rule.Users {
			break
		}
	}
	select {
	case x.proxy.hashing <- struct{}{}:
		defer func() { <-x.proxy.hashing }()
	case <-x.in.Context().Done():
		return false
	}
	if !matchesHash(hash, password) || !known {
		return false
	}
	rule.logins.Store(user, digest)
	return true
}

// checkForwardAuth admits the request if the authentication service responds with 2xx, and passes
// any other response to the client.
func (x *exchange) checkForwardAuth(rule *route) bool {
	if rule.ForwardAuth == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(x.in.Context(), authTimeout)
	defer cancel()
	var t try
	defer t.end()
	if x.err = x.requestApproval(ctx, rule, &t); x.err != nil {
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
	for _, name := range rule.ForwardAuth.CopyHeaders {
		x.identity[name] = header[name]
	}
	x.Header()["Set-Cookie"] = append(x.Header()["Set-Cookie"], header["Set-Cookie"]...) // a refreshed session
	return true
}

// requestApproval tries up to two tasks of the authentication service and stores the result in t.
func (x *exchange) requestApproval(ctx context.Context, rule *route, t *try) error {
	for tried := []*backend{}; ; tried = append(tried, t.backend) {
		t.end()
		b := rule.authPool.stable.pick(tried, never)
		if b == nil {
			return errNoTask
		}
		url := "http://" + b.host + rule.ForwardAuth.Path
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
