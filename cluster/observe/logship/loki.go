package logship

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

const maxResponseBytes = 64 << 10

// lokiSession uses the JSON form of Loki's push API.
type lokiSession struct {
	client *http.Client
	url    *url.URL
	tenant string
	labels map[string]string
}

type lokiStream struct {
	Stream map[string]string `json:"stream"`
	Values [][2]string       `json:"values"` // Unix nanoseconds and line
}

func connectLoki(src source) (session, error) {
	config, err := src.tlsConfig()
	if err != nil {
		return nil, err
	}
	address, err := url.Parse(src.Sink.Receiver)
	if err != nil || address.Hostname() == "" {
		return nil, errors.New("invalid loki-url; percent-encode special characters in it")
	}
	// The legacy endpoint, which Docker's plugin accepts, expects different JSON.
	base, isLegacy := strings.CutSuffix(strings.TrimSuffix(address.Path, "/"), "/api/prom/push")
	if isLegacy || base == "" {
		address.Path = base + "/loki/api/v1/push"
	}
	labels := map[string]string{"host": src.Host}
	maps.Copy(labels, src.labels())
	labels["compose_project"], labels["compose_service"] = src.Stack, src.Container
	client := outbound.NewClient(outbound.Options{TLS: config, Timeout: callTimeout, KeepAlive: true})
	return &lokiSession{client, address, src.Sink.Tenant, labels}, nil
}

func (s *lokiSession) send(ctx context.Context, entries []tasklog.Entry) (confirmed bool, err error) {
	// Loki drops a line that repeats the time and text of another, so equal times are made distinct.
	entries = slices.Clone(entries)
	var previous time.Time
	for i, e := range entries {
		if i > 0 && e.Time.Equal(previous) {
			entries[i].Time = entries[i-1].Time.Add(time.Nanosecond)
		}
		previous = e.Time
	}
	return true, s.push(ctx, entries)
}

func (s *lokiSession) push(ctx context.Context, entries []tasklog.Entry) error {
	code, header, explanation, err := s.post(ctx, entries)
	switch half := len(entries) / 2; {
	case err != nil:
		return fmt.Errorf("push to Loki: %s", s.describe(err))
	case code/100 == 2:
		return nil
	case code == http.StatusRequestEntityTooLarge && half > 0:
		if err = s.push(ctx, entries[:half]); err != nil && !errors.Is(err, errRejected) {
			return err
		}
		return cmp.Or(s.push(ctx, entries[half:]), err)
	case code == http.StatusRequestEntityTooLarge, code == http.StatusBadRequest:
		return fmt.Errorf("%w with status %d: %s", errRejected, code, cmp.Or(explanation, "see Loki's log"))
	}
	wait, _ := retryafter.Parse(header, time.Now())
	return &retryLater{fmt.Errorf("push to Loki: status %d %s", code, http.StatusText(code)), wait}
}

// describe returns the cause of an error without the URL, any part of which may be a secret.
func (s *lokiSession) describe(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return strings.ReplaceAll(err.Error(), s.url.Hostname(), "the host in loki-url")
}

// explain returns the first line of an error response, without any part of the URL. Loki sends plain text.
func (s *lokiSession) explain(header http.Header, body []byte) string {
	if !strings.HasPrefix(header.Get("Content-Type"), "text/plain") {
		return ""
	}
	line, _, _ := strings.Cut(strings.TrimSpace(string(body)), "\n")
	password, _ := s.url.User.Password()
	secrets := []string{s.url.RequestURI(), s.url.Path, password, s.url.User.Username(), s.url.Hostname()}
	for _, values := range s.url.Query() {
		secrets = append(secrets, values...)
	}
	for _, secret := range secrets {
		if len(secret) > 1 {
			line = strings.ReplaceAll(line, secret, "***")
		}
	}
	return fmt.Sprintf("%.200s", manifest.MaskText(line))
}

func (s *lokiSession) post(
	ctx context.Context, entries []tasklog.Entry,
) (code int, header http.Header, explanation string, err error) {
	body, err := json.Marshal(map[string][]lokiStream{"streams": s.streamsOf(entries)})
	if err != nil {
		return 0, nil, "", err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url.String(), bytes.NewReader(body))
	if err != nil {
		return 0, nil, "", err
	}
	req.Header.Set("Content-Type", "application/json")
	if s.tenant != "" {
		req.Header.Set("X-Scope-OrgID", s.tenant)
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return 0, nil, "", err
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes)) // the status decides
	return resp.StatusCode, resp.Header, s.explain(resp.Header, answer), nil
}

func (s *lokiSession) streamsOf(entries []tasklog.Entry) (out []lokiStream) {
	values := map[tasklog.Stream][][2]string{}
	for _, e := range entries {
		values[e.Stream] = append(values[e.Stream], [2]string{strconv.FormatInt(e.Time.UnixNano(), 10), string(e.Text)})
	}
	for _, name := range state.Keys(values) {
		labels := maps.Clone(s.labels)
		labels["source"] = string(name)
		out = append(out, lokiStream{labels, values[name]})
	}
	return out
}

func (*lokiSession) confirm(context.Context) error { return nil }

func (s *lokiSession) close() { s.client.CloseIdleConnections() }
