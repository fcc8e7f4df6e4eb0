package notify

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

const sendTimeout = 15 * time.Second

// errSomeServices is Apprise's answer if any of its services fails. The others may have got the message.
var errSomeServices = errors.New("the server could not notify one of its services, or none has the tag " +
	"(?tag=all selects all); see its log")

// statusError is an unsuccessful HTTP response. It omits the body, which may repeat the secret URL.
type statusError struct {
	code       int
	retryAfter time.Duration
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("the server responded with %d %s", e.code, http.StatusText(e.code))
	if e.code < http.StatusInternalServerError && e.code != http.StatusTooManyRequests {
		text += "; check the type, URL and credentials"
	}
	return text
}

// deliver makes one attempt to send a message. Its errors contain no credentials.
func deliver(ctx context.Context, to api.NotifySpec, m message) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	u, err := url.Parse(string(to.URL))
	if err != nil {
		return errors.New("the stored URL is invalid; add the destination again")
	}
	if to.Type == api.NotifySMTP {
		return sendMail(ctx, u, newTLSConfig(to.CA), to, m)
	}
	if to.Type == api.NotifyHeartbeat {
		return request(ctx, http.MethodGet, u.String(), to, http.Header{"User-Agent": {"gitopsd"}}, nil)
	}
	if to.Type == api.NotifyDiscord {
		completeDiscordURL(u)
	}
	if prepare := pushServices[to.Type]; prepare != nil {
		header := newHeader()
		body := manifest.Canonical(prepare(u, header, string(to.Secret), m))
		return request(ctx, http.MethodPost, u.String(), to, header, body)
	}
	header, body := encode(to, m)
	return request(ctx, http.MethodPost, u.String(), to, header, body)
}

var discordHost = regexp.MustCompile(`(^|\.)discord(app)?\.com$`)

// completeDiscordURL adds what a webhook URL lacks as Discord hands it out.
func completeDiscordURL(u *url.URL) {
	query := u.Query()
	query.Set("wait", "true") // otherwise Discord reports success before it has stored the message
	u.RawQuery = query.Encode()
	// Without a version, Retry-After may be in milliseconds. Compatible services need not have versions.
	if rest, ok := strings.CutPrefix(u.Path, "/api/webhooks/"); ok && discordHost.MatchString(u.Hostname()) {
		u.Path = "/api/v10/webhooks/" + rest
	}
}

// PostSigned makes one attempt to send JSON to a webhook, signed as notifications are. Its errors contain no
// credentials. The caller sets the deadline.
func PostSigned(ctx context.Context, to api.NotifyCredentials, body []byte) error {
	header := newHeader()
	sign(header, to.Secret, body)
	return request(ctx, http.MethodPost, string(to.URL), api.NotifySpec{NotifyCredentials: to}, header, body)
}

func newTLSConfig(ca string) *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: outbound.Roots(ca)}
}

func newHeader() http.Header {
	return http.Header{"Content-Type": {"application/json"}, "User-Agent": {"gitopsd"}}
}

// withoutURL removes the URL, which may be secret, from an error.
func withoutURL(err error) error {
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		return withURL.Err
	}
	return err
}

func request(ctx context.Context, method, address string, to api.NotifySpec, header http.Header, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	req.Header = header
	resp, err := outbound.NewClient(outbound.Options{TLS: newTLSConfig(to.CA)}).Do(req)
	if err != nil {
		return withoutURL(err)
	}
	defer resp.Body.Close()
	return checkResponse(to.Type, resp)
}

// checkResponse also knows the services that report a failure with a successful status.
func checkResponse(destinationType string, resp *http.Response) error {
	const unknownCheck = "OK (not found)" // the answer of Healthchecks.io
	switch {
	case destinationType == api.NotifyTelegram && resp.StatusCode == http.StatusBadRequest:
		return describeTelegramRefusal(resp.Body)
	case destinationType == api.NotifyApprise && resp.StatusCode == http.StatusFailedDependency:
		return errSomeServices
	case resp.StatusCode >= http.StatusMultipleChoices:
		wait, _ := retryafter.Parse(resp.Header, time.Now())
		return &statusError{resp.StatusCode, wait}
	case destinationType == api.NotifyApprise && resp.StatusCode == http.StatusNoContent:
		return errors.New("the server has no configuration for this key; check the end of the URL")
	case destinationType == api.NotifyHeartbeat:
		if body, _ := io.ReadAll(io.LimitReader(resp.Body, int64(len(unknownCheck)))); string(body) == unknownCheck {
			return errors.New("the monitor does not know this check; copy its ping URL again")
		}
	}
	return nil
}

// describeTelegramRefusal quotes only plain words and a number, which cannot hold the token.
func describeTelegramRefusal(body io.Reader) error {
	data, _ := io.ReadAll(io.LimitReader(body, maxText)) // the refusal stands without its details
	details := ""
	for _, match := range telegramDetail.FindAllStringSubmatch(string(data), 2) {
		details += strings.TrimSuffix(": "+match[1], ": ") + strings.TrimSuffix(", now "+match[2], ", now ")
	}
	return errors.New("the server refused the message" + details + "; check chat_id, and that the bot is in that chat")
}

var telegramDetail = regexp.MustCompile(`"description": ?"([A-Za-z :_]+)"|"migrate_to_chat_id": ?(-\d+)`)

func encode(to api.NotifySpec, m message) (http.Header, []byte) {
	header := newHeader()
	switch to.Type {
	case api.NotifySlack:
		escaped := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(m.codeBlock())
		return header, manifest.Canonical(map[string]any{"text": escaped + m.chatLinks(), "unfurl_links": false})
	case api.NotifyDiscord:
		noMentions := map[string][]string{"parse": {}}
		content := m.codeBlock() + m.chatLinks()
		return header, manifest.Canonical(map[string]any{"content": content, "allowed_mentions": noMentions})
	case api.NotifyNtfy:
		header.Set("Content-Type", "text/plain; charset=utf-8")
		header.Set("Title", mime.BEncoding.Encode("UTF-8", m.subject()))
		header.Set("Priority", strconv.Itoa(2+m.urgency())) // low, default, high
		if to.Secret != "" {
			header.Set("Authorization", "Bearer "+string(to.Secret))
		}
		return header, []byte(m.text())
	}
	body := manifest.Canonical(m)
	sign(header, to.Secret, body)
	return header, body
}

func sign(header http.Header, key api.Word, body []byte) {
	timestamp := strconv.FormatInt(time.Now().Unix(), 10)
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(timestamp + "."))
	mac.Write(body)
	header.Set("Gitopsd-Timestamp", timestamp)
	header.Set("Gitopsd-Signature", "sha256="+hex.EncodeToString(mac.Sum(nil)))
}
