package forge

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

const (
	requestTimeout = 30 * time.Second
	maxResponse    = 16 << 20 // bytes
	maxCached      = 4 << 20  // bytes of responses that are kept for revalidation
	maxPages       = 50
	// reconnectInterval is how long connections are reused. Only a new one notices that the forge has moved.
	reconnectInterval = time.Minute
)

// Error is a response that reports a failure.
type Error struct {
	Status  int
	Message string
}

func (e *Error) Error() string { return e.Message }

// HasStatus reports whether err is a response with one of the HTTP status codes.
func HasStatus(err error, codes ...int) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && slices.Contains(codes, e.Status)
}

// IsOutage reports whether other requests would fail like the one that returned err.
func IsOutage(err error) bool {
	return HasStatus(err, 0, http.StatusUnauthorized, http.StatusTooManyRequests,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout)
}

type response struct {
	header http.Header
	body   []byte
}

type transport struct {
	root   string
	token  string
	app    *app   // replaces token
	pacer  *pacer // nil if writes are not spaced
	client *http.Client
	// renewal is the command that replaces the credentials.
	renewal string

	mu      sync.Mutex
	cache   map[string]response // by path
	cached  int                 // bytes added since the cache was cleared
	resume  time.Time           // end of the rate limit
	backoff time.Duration       // last wait for a rate limit that named no end

	reconnected time.Time
}

func newTransport(root, token, ca string) (*transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		system, _ := x509.SystemCertPool()
		if config.RootCAs = cmp.Or(system, x509.NewCertPool()); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, errors.New("the CA file contains no PEM certificate")
		}
	}
	client := outbound.NewClient(outbound.Options{
		TLS: config, Timeout: requestTimeout, KeepAlive: true, IdleTimeout: time.Minute,
	})
	client.CheckRedirect = checkRedirect
	return &transport{root: root, token: token, cache: map[string]response{}, client: client}, nil
}

// checkRedirect follows a renamed repository, but never to another origin or by turning a write into a read.
func checkRedirect(req *http.Request, via []*http.Request) error {
	sameOrigin := req.URL.Scheme == via[0].URL.Scheme && req.URL.Host == via[0].URL.Host
	if !sameOrigin || req.Method != via[0].Method || len(via) > 5 {
		return http.ErrUseLastResponse
	}
	return nil
}

func (t *transport) Token(ctx context.Context) (string, error) {
	if t.app == nil {
		return t.token, nil
	}
	return t.app.installationToken(ctx, t)
}

func (t *transport) get(ctx context.Context, path string, out any) error {
	_, err := t.call(ctx, http.MethodGet, path, nil, out)
	return err
}

// fields is the body of a request.
type fields map[string]string

func (t *transport) write(ctx context.Context, method, path string, in fields) error {
	_, err := t.call(ctx, method, path, in, nil)
	return err
}

func (t *transport) call(ctx context.Context, method, path string, in fields, out any) (http.Header, error) {
	if t.pacer != nil && method != http.MethodGet {
		t.pacer.awaitTurn(ctx)
	}
	for renewed := false; ; renewed = true {
		token, err := t.Token(ctx)
		if err != nil {
			return nil, err
		}
		header, err := t.send(ctx, token, method, path, in, out)
		if t.app == nil || renewed || !HasStatus(err, http.StatusUnauthorized) {
			return header, err
		}
		t.app.forgetToken()
	}
}

func (t *transport) send(ctx context.Context, token, method, path string, in fields, out any) (http.Header, error) {
	t.mu.Lock()
	previous, resume := t.cache[method+path], t.resume
	mustReconnect := time.Since(t.reconnected) > reconnectInterval
	if mustReconnect {
		t.reconnected = time.Now()
	}
	t.mu.Unlock()
	if mustReconnect {
		t.client.CloseIdleConnections()
	}
	if time.Now().Before(resume) {
		return nil, rateLimitError(resume)
	}
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in) // strings only
	}
	req, err := http.NewRequestWithContext(ctx, method, t.root+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{
		"Authorization": {"Bearer " + token}, "User-Agent": {"gitopsd"},
		"Accept": {"application/json"}, "Content-Type": {"application/json"},
	}
	req.Header.Set("X-GitHub-Api-Version", "2022-11-28") // later versions drop fields; other forges ignore it
	if etag := previous.header.Get("ETag"); etag != "" {
		req.Header.Set("If-None-Match", etag)
	}
	res, err := t.client.Do(req)
	if err == nil {
		defer res.Body.Close()
		body, err = io.ReadAll(io.LimitReader(res.Body, maxResponse))
	}
	if err != nil {
		return nil, &Error{Message: "the forge is unreachable: " + err.Error()}
	}
	current := response{res.Header, body}
	switch err := t.checkRateLimit(res, body); {
	case err != nil:
		return nil, err
	case res.StatusCode == http.StatusNotModified:
		current = previous
	case res.StatusCode >= http.StatusMultipleChoices:
		return nil, t.responseError(res, bytes.ReplaceAll(body, []byte(token), []byte("***")))
	case method == http.MethodGet:
		t.remember(method+path, current)
	}
	if text, isText := out.(*string); isText {
		*text = string(current.body)
	} else if out != nil && json.Unmarshal(current.body, out) != nil {
		return nil, fmt.Errorf("%s %s: invalid or oversized response; check --forge and --forge-api", method, path)
	}
	return current.header, nil
}

func (t *transport) remember(key string, r response) {
	// A full last page can gain a successor without changing its ETag.
	var items []struct{}
	_ = json.Unmarshal(r.body, &items)
	if r.header.Get("ETag") == "" || len(items) >= pageSize {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cached += len(r.body); t.cached > maxCached {
		clear(t.cache)
		t.cached = len(r.body)
	}
	t.cache[key] = r
}

func rateLimitError(until time.Time) error {
	return &Error{http.StatusTooManyRequests, "the forge is rate limiting requests until " +
		until.UTC().Format(time.RFC3339) + "; use a longer --interval and a webhook"}
}

// checkRateLimit pauses requests for Retry-After, or until the quota is reset, or else for a time that
// doubles from one minute.
func (t *transport) checkRateLimit(res *http.Response, body []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if res.StatusCode < http.StatusBadRequest {
		t.backoff = 0
		return nil
	}
	now := time.Now()
	header := func(name string) string { return cmp.Or(res.Header.Get("X-"+name), res.Header.Get(name)) }
	wait, given := retryafter.Parse(res.Header, now)
	reset, _ := strconv.ParseInt(header("RateLimit-Reset"), 10, 64)
	isSecondary := res.StatusCode == http.StatusForbidden && bytes.Contains(body, []byte("rate limit"))
	switch {
	case given:
	case header("RateLimit-Remaining") == "0" && reset > now.Unix():
		wait = time.Unix(reset, 0).Sub(now)
	case res.StatusCode == http.StatusTooManyRequests || isSecondary:
		t.backoff = min(max(2*t.backoff, time.Minute), time.Hour)
		wait = t.backoff
	default:
		return nil
	}
	t.resume = now.Add(min(wait, time.Hour))
	return rateLimitError(t.resume)
}

func (t *transport) responseError(res *http.Response, body []byte) error {
	var details struct {
		Message     any
		Description string `json:"error_description"`
		Scope       string
		Errors      []json.RawMessage
	}
	_ = json.Unmarshal(body, &details) // the details are optional
	if details.Message != nil {
		details.Description = fmt.Sprint(details.Message)
	}
	if len(details.Errors) > 0 {
		details.Description += " (" + joinValidationErrors(details.Errors) + ")"
	}
	text := fmt.Sprintf("%s %s: status %d: %.300s", res.Request.Method, res.Request.URL.Path, res.StatusCode,
		cmp.Or(details.Description, http.StatusText(res.StatusCode)))
	scope := cmp.Or(details.Scope, res.Header.Get("X-Accepted-GitHub-Permissions"),
		res.Header.Get("X-Accepted-OAuth-Scopes"))
	switch {
	case res.StatusCode == http.StatusUnauthorized:
		text += "; the credentials are invalid or expired, so replace them with `" + t.renewal + "`"
	case scope != "" && (res.StatusCode == http.StatusForbidden || res.StatusCode == http.StatusNotFound):
		text += fmt.Sprintf("; the token needs %.200s", scope)
	case res.StatusCode < http.StatusBadRequest:
		text += "; update the source's URL or --forge-api"
	}
	return &Error{res.StatusCode, report.CleanLine(text)}
}

// joinValidationErrors returns the text of GitHub's list "errors", whose items are objects or strings.
func joinValidationErrors(items []json.RawMessage) string {
	texts := make([]string, len(items))
	for i, raw := range items {
		var item struct{ Message, Field, Code string }
		if json.Unmarshal(raw, &item) != nil {
			_ = json.Unmarshal(raw, &item.Message) // any other type has no text
		}
		texts[i] = cmp.Or(item.Message, strings.TrimSpace(item.Field+" "+item.Code))
	}
	return strings.Join(texts, ", ")
}

const pageSize = 100

var nextLink = regexp.MustCompile(`<[^>?]*\?([^>]*)>\s*;\s*rel="next"`)

// list reads all pages. It takes only the query from a link, because a forge behind a proxy may
// advertise another address.
func list[T any](ctx context.Context, t *transport, path, query string) (all []T, err error) {
	query = strings.TrimPrefix(fmt.Sprintf("%s&per_page=%d", query, pageSize), "&")
	for range maxPages {
		var page []T
		header, err := t.call(ctx, http.MethodGet, path+"?"+query, nil, &page)
		if err != nil {
			return nil, err
		}
		all = append(all, page...)
		next := nextLink.FindStringSubmatch(header.Get("Link"))
		if next == nil {
			return all, nil
		}
		query = next[1]
	}
	return nil, fmt.Errorf("GET %s: more than %d pages", path, maxPages)
}

// probeWrite sends an empty write. Forges check permissions before they reject it as invalid.
func (t *transport) probeWrite(ctx context.Context, path string) error {
	err := t.write(ctx, http.MethodPost, path, fields{})
	if HasStatus(err, http.StatusBadRequest, http.StatusUnprocessableEntity) {
		return nil
	}
	return err
}

func convertAll[T interface{ convert() PullRequest }](wire []T, err error) ([]PullRequest, error) {
	out := make([]PullRequest, len(wire))
	for i, p := range wire {
		out[i] = p.convert()
	}
	return out, err
}

// remove deletes a resource, if it exists.
func (t *transport) remove(ctx context.Context, path string) error {
	if err := t.write(ctx, http.MethodDelete, path, nil); !HasStatus(err, http.StatusNotFound) {
		return err
	}
	return nil
}
