package git

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// WebhookConfig configures a webhook handler.
type WebhookConfig struct {
	// Secret is shared with the forge; it must have 16 characters or more. For GitLab it is either
	// the secret token or the signing token (whsec_…); for the others it is the webhook's secret.
	Secret string
	// Trigger requests an early poll of the matching sources; see [Watcher.Trigger].
	Trigger func(match func(Spec) bool) int
	Now     func() time.Time // nil: time.Now
	Logger  *slog.Logger     // nil: silent
}

const (
	maxHookBody   = 25 << 20 // as much as GitHub sends
	maxHookParsed = 1 << 20  // of a larger body only the signature is checked, and all sources are polled
	hookReadTime  = 10 * time.Second
	hookBodies    = 64              // read at once; bounds the memory for unauthenticated clients
	hookPerSecond = 5.0             // requests that are accepted, on average
	hookBurst     = 50.0            // and at once
	hookClockSkew = 5 * time.Minute // of the time stamp in a signed GitLab request, as Standard Webhooks requires
)

// Webhook handles the POST requests of a forge. It authenticates a request with the secret, and triggers an early poll
// of the sources whose repository the request names. Commits always come from the source's own URL, so a replayed
// request costs one poll, and polls are rate limited.
//
// It responds with 202 to a valid signature even if no source matches, so as not to reveal the sources. Otherwise it
// responds with 401 for a missing or wrong signature, 405 for another method, 413 for a body over 25 MiB, 429 above the
// rate limit, and 400 if the body does not arrive in time. Only authenticated requests count toward the rate limit.
type Webhook struct {
	conf     WebhookConfig
	readTime time.Duration
	bodies   chan struct{} // holds one for each body that is being read

	mu       sync.Mutex
	accepted bucket
	warnings bucket // of refused requests
}

// bucket is a token bucket.
type bucket struct {
	tokens float64
	last   time.Time
}

// NewWebhook returns a handler. It fails when the secret is too short.
func NewWebhook(c WebhookConfig) (*Webhook, error) {
	if len(c.Secret) < 16 {
		return nil, fail(InvalidSource, "the webhook's secret has fewer than 16 characters",
			"create one with: openssl rand -hex 32")
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	full := bucket{hookBurst, c.Now()}
	return &Webhook{
		conf:     c,
		readTime: hookReadTime,
		bodies:   make(chan struct{}, hookBodies),
		accepted: full,
		warnings: full,
	}, nil
}

// ServeHTTP implements http.Handler.
func (h *Webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	respond := func(code int, text string) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.WriteHeader(code)
		_, _ = io.WriteString(w, text+"\n")
	}
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		respond(http.StatusMethodNotAllowed, "use POST")
		return
	}
	tooMany := func() {
		w.Header().Set("Retry-After", "1")
		respond(http.StatusTooManyRequests, "too many requests")
	}
	refuse := func() {
		if h.take(&h.warnings) {
			h.conf.Logger.Warn("webhook refused: no valid signature", "remote", r.RemoteAddr)
		}
		respond(http.StatusUnauthorized, "the signature is missing or wrong")
	}
	// Basic authentication is for forges that cannot sign. Next to a signature it belongs to a proxy, and is ignored.
	isSigned := slices.ContainsFunc(signatures, func(name string) bool { return len(signatureValues(r.Header, name)) > 0 })
	if _, password, _ := r.BasicAuth(); !isSigned && !h.isSecret(password) {
		w.Header().Set("Connection", "close") // the body is not read
		refuse()
		return
	}
	if r.ContentLength > maxHookBody {
		w.Header().Set("Connection", "close")
		respond(http.StatusRequestEntityTooLarge, "the body is larger than 25 MiB")
		return
	}
	select {
	case h.bodies <- struct{}{}:
		defer func() { <-h.bodies }()
	default:
		w.Header().Set("Connection", "close")
		tooMany()
		return
	}
	// A slow client holds a connection for at most readTime. If the ResponseWriter has no deadlines, the server's own
	// timeouts apply.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(h.readTime))
	body, err := h.readBody(r.Header, http.MaxBytesReader(w, r.Body, maxHookBody))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		respond(http.StatusRequestEntityTooLarge, "the body is larger than 25 MiB")
		return
	case err != nil:
		respond(http.StatusBadRequest, "the body could not be read")
		return
	}
	sender := "basic"
	ok := true
	if isSigned {
		sender, ok = h.verifySignatures(r.Header, body)
	}
	if !ok {
		refuse()
		return
	}
	if !h.take(&h.accepted) {
		tooMany()
		return
	}
	paths := payloadPaths(r.Header.Get("Content-Type"), body.start)
	match := func(s Spec) bool { return matchesAny(s, paths) }
	if len(paths) == 0 {
		match = nil // authenticated, but in an unknown format: poll all sources
	}
	n := h.conf.Trigger(match)
	h.conf.Logger.Info("webhook accepted", "sender", sender, "sources", n)
	respond(http.StatusAccepted, "accepted")
}

// take takes one token of a bucket, if it has one.
func (h *Webhook) take(b *bucket) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.conf.Now()
	if passed := now.Sub(b.last); passed > 0 {
		b.tokens = min(hookBurst, b.tokens+passed.Seconds()*hookPerSecond)
		b.last = now
	}
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

// The headers in which forges sign.
const (
	headGitHub      = "X-Hub-Signature-256"
	headBitbucket   = "X-Hub-Signature"
	headGitea       = "X-Gitea-Signature"
	headForgejo     = "X-Forgejo-Signature"
	headGitLabToken = "X-Gitlab-Token"
	headStandard    = "Webhook-Signature"
)

var signatures = []string{headGitHub, headGitea, headForgejo, headGitLabToken, headStandard, headBitbucket}

// signatureValues returns the values of a signature header, without the legacy SHA-1 signature that GitHub and Gitea
// send in Bitbucket's header.
func signatureValues(head http.Header, name string) []string {
	return slices.DeleteFunc(slices.Clone(head.Values(name)), func(v string) bool {
		return name == headBitbucket && strings.HasPrefix(v, "sha1=")
	})
}

// hookBody is what remains of a request body after it has been streamed through the signature algorithms.
type hookBody struct {
	start       []byte // up to maxHookParsed bytes
	sum         []byte // HMAC of the body
	standardSum []byte // HMAC in the Standard Webhooks form
}

func (h *Webhook) readBody(head http.Header, r io.Reader) (hookBody, error) {
	key := []byte(h.conf.Secret)
	mac := hmac.New(sha256.New, key)
	if encoded, ok := strings.CutPrefix(h.conf.Secret, "whsec_"); ok {
		if decoded, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			key = decoded
		}
	}
	standard := hmac.New(sha256.New, key)
	standard.Write([]byte(head.Get("Webhook-Id") + "." + head.Get("Webhook-Timestamp") + "."))
	r = io.TeeReader(r, io.MultiWriter(mac, standard))
	start, err := io.ReadAll(io.LimitReader(r, maxHookParsed))
	if err == nil {
		_, err = io.Copy(io.Discard, r)
	}
	body := hookBody{start: start, sum: mac.Sum(nil), standardSum: standard.Sum(nil)}
	isGiteaForm := head.Get("Content-Type") == "application/x-www-form-urlencoded" && head.Get(headGitea) != ""
	if isGiteaForm && !isSameDigest(head.Get(headGitea), body.sum) { // it signs only the payload
		form, _ := url.ParseQuery(string(start)) // a damaged payload fails the check
		body.start = []byte(url.Values{"payload": {form.Get("payload")}}.Encode())
		mac.Reset()
		mac.Write([]byte(form.Get("payload")))
		body.sum = mac.Sum(nil)
	}
	return body, err
}

// isSecret compares digests, so that the time taken does not depend on the length of the secret.
func (h *Webhook) isSecret(v string) bool {
	a := sha256.Sum256([]byte(v))
	b := sha256.Sum256([]byte(h.conf.Secret))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// verifySignatures checks the signature headers of a request. All of them must be valid, so that a proxy that adds one
// cannot bypass the check. GitLab's two count as one, because they come from different secrets.
func (h *Webhook) verifySignatures(head http.Header, body hookBody) (sender string, ok bool) {
	sum := body.sum
	prefixed := func(v string) bool {
		v, ok := strings.CutPrefix(v, "sha256=")
		return ok && isSameDigest(v, sum)
	}
	// GitLab's secret token is sent as it is. Its signing token follows Standard Webhooks: HMAC over id.timestamp.body.
	eitherToken := func(string) bool {
		return h.isSecret(head.Get(headGitLabToken)) || h.hasStandardSignature(head, body.standardSum)
	}
	for _, form := range []struct {
		header, sender string
		check          func(value string) bool
	}{
		// docs.github.com: validating webhook deliveries. Gitea and Forgejo send it too.
		{headGitHub, "github", prefixed},
		{headBitbucket, "bitbucket", prefixed},
		// The Gitea and Forgejo documentation of webhooks: the plain hex digest.
		{headGitea, "gitea", func(v string) bool { return isSameDigest(v, sum) }},
		{headForgejo, "forgejo", func(v string) bool { return isSameDigest(v, sum) }},
		{headGitLabToken, "gitlab", eitherToken},
		{headStandard, "gitlab", eitherToken},
	} {
		values := signatureValues(head, form.header)
		if len(values) == 0 {
			continue
		}
		if len(values) > 1 || !form.check(values[0]) {
			return "", false
		}
		if !ok {
			sender = form.sender
		}
		ok = true
	}
	return sender, ok
}

func isSameDigest(v string, sum []byte) bool {
	got, err := hex.DecodeString(strings.TrimSpace(v))
	return err == nil && hmac.Equal(got, sum)
}

// hasStandardSignature checks a Standard Webhooks signature. During a key rotation the header lists several, and one
// must match.
func (h *Webhook) hasStandardSignature(head http.Header, sum []byte) bool {
	sec, err := strconv.ParseInt(head.Get("Webhook-Timestamp"), 10, 64)
	isFresh := err == nil && h.conf.Now().Sub(time.Unix(sec, 0)).Abs() <= hookClockSkew
	if !isFresh || head.Get("Webhook-Id") == "" {
		return false
	}
	for _, part := range strings.Fields(head.Get(headStandard)) {
		if enc, ok := strings.CutPrefix(part, "v1,"); ok {
			got, err := base64.StdEncoding.DecodeString(enc)
			if err == nil && hmac.Equal(got, sum) {
				return true
			}
		}
	}
	return false
}

// payloadPaths returns the paths by which a push payload names its repository, in the fields of
// GitHub, GitLab, Gitea and Forgejo. It returns nil for an unknown format.
func payloadPaths(contentType string, body []byte) []string {
	if strings.HasPrefix(contentType, "application/x-www-form-urlencoded") {
		form, err := url.ParseQuery(string(body)) // GitHub's other form: the JSON in a field
		if err != nil {
			return nil
		}
		body = []byte(form.Get("payload"))
	}
	if isTooDeep(body, 64) {
		return nil
	}
	type addresses struct {
		CloneURL   string `json:"clone_url"`
		SSHURL     string `json:"ssh_url"`
		HTMLURL    string `json:"html_url"`
		GitURL     string `json:"git_url"`
		URL        string `json:"url"`
		GitHTTPURL string `json:"git_http_url"`
		GitSSHURL  string `json:"git_ssh_url"`
		WebURL     string `json:"web_url"`
		HTTPURL    string `json:"http_url"`
		Homepage   string `json:"homepage"`
	}
	var payload struct {
		Repository addresses `json:"repository"`
		Project    addresses `json:"project"`
	}
	if err := json.Unmarshal(body, &payload); err != nil {
		return nil
	}
	var paths []string
	for _, a := range []addresses{payload.Repository, payload.Project} {
		for _, u := range []string{
			a.CloneURL, a.SSHURL, a.HTMLURL, a.GitURL, a.URL, a.GitHTTPURL, a.GitSSHURL, a.WebURL, a.HTTPURL, a.Homepage,
		} {
			if p := repoPath(u); p != "" {
				paths = append(paths, p)
			}
		}
	}
	return paths
}

// isTooDeep reports whether JSON nests deeper than max. The decoder recurses.
func isTooDeep(b []byte, max int) bool {
	depth := 0
	quoted := false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			if depth++; depth > max {
				return true
			}
		case c == '}' || c == ']':
			depth--
		}
	}
	return false
}

// repoPath reduces the address of a repository to its path, so that its https and ssh forms are the
// same; "" if it is not such an address.
func repoPath(raw string) string {
	l, err := parseURL(raw)
	if err != nil || l.scheme == schemeLocal {
		return ""
	}
	return strings.ToLower(strings.Trim(strings.TrimSuffix(l.path, ".git"), "/"))
}

// matchesAny compares paths but not hosts, because a forge may have another name inside a network. A false match costs
// one poll.
func matchesAny(s Spec, paths []string) bool {
	return slices.Contains(paths, repoPath(s.URL))
}
