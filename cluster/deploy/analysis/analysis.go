// Package analysis measures what the rollout of a new version is judged by.
//
// The flow: [github.com/gitopsd/gitopsd/reconcile/service/rollout.Due] says what is to be measured now. The leader has the nodes ask their tasks ([Ask]), or asks a Prometheus server
// itself ([Query], with [Tasks] in the query), and [Judge] says what the value means. What was found goes into the log, where the rollout is decided. An error always says
// that nothing could be measured; an answer that is bad is a finding.
package analysis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

// maxAnswer bounds what is read of an answer, in bytes.
const maxAnswer = 1 << 20

// client follows no redirect and keeps no connection: each measurement is a new request, as one of a user is.
var client = outbound.NewClient(outbound.Options{Direct: true})

// Ask measures a task over the network, at its address. Any error is the task's: it gave no good answer.
func Ask(ctx context.Context, m *manifest.Metric, address string) (float64, error) {
	at := net.JoinHostPort(address, strconv.Itoa(int(m.Port)))
	began := time.Now()
	if m.TCP {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", at)
		if err != nil {
			return 0, err
		}
		return time.Since(began).Seconds(), conn.Close()
	}
	body, err := get(ctx, "http://"+at+m.HTTP, http.StatusBadRequest, Credentials{})
	if err != nil || m.JSON == "" {
		return time.Since(began).Seconds(), err
	}
	return number(body, m.JSON)
}

// Number asks an address for JSON, and finds a number in that: path has the keys, and the places in lists, with dots between them.
func Number(ctx context.Context, address, path string) (float64, error) {
	body, err := getMetric(ctx, address, Credentials{})
	if err != nil {
		return 0, err
	}
	return number(body, path)
}

// maxRequestTime bounds a request whose caller sets no earlier deadline.
const maxRequestTime = 5 * time.Minute

// get returns the body of a response whose status is below failFrom. Its errors omit the user, password and query of
// the URL, which may all be credentials.
func get(ctx context.Context, address string, failFrom int, creds Credentials) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, maxRequestTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, errors.New("invalid metric URL; percent-encode special characters in it")
	}
	describe := func(err error) error {
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("GET %s: timed out", redacted(address))
		}
		if withURL, ok := errors.AsType[*url.Error](err); ok {
			err = withURL.Err
		}
		return fmt.Errorf("GET %s: %w", redacted(address), err)
	}
	resp, err := creds.do(req)
	if err != nil {
		return nil, describe(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, describe(err)
	}
	if resp.StatusCode >= failFrom {
		return body, &statusError{redacted(address), resp.Status, body, resp.Header}
	}
	return body, nil
}

func redacted(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return "(invalid URL)"
	}
	return u.Scheme + "://" + u.Host + u.EscapedPath()
}

// pausedUntil maps a metrics server to the time before which it asked, with Retry-After, to receive no request.
var pausedUntil sync.Map

// getMetric is get for a metrics server. Unlike a task under test, it is given the pause that it asks for.
func getMetric(ctx context.Context, address string, creds Credentials) ([]byte, error) {
	server, _, _ := strings.Cut(address, "?")
	stored, _ := pausedUntil.Load(server)
	if until, _ := stored.(time.Time); time.Now().Before(until) {
		return nil, fmt.Errorf("GET %s: the server asked to wait until %s (Retry-After)",
			redacted(address), until.UTC().Format(time.RFC3339))
	}
	pausedUntil.CompareAndDelete(server, stored)
	body, err := get(ctx, address, http.StatusMultipleChoices, creds)
	if refused, ok := errors.AsType[*statusError](err); ok {
		if wait, given := retryafter.Parse(refused.header, time.Now()); given {
			pausedUntil.Store(server, time.Now().Add(wait))
		}
	}
	return body, err
}

type statusError struct {
	address, status string
	body            []byte
	header          http.Header
}

func (e *statusError) Error() string { return fmt.Sprintf("GET %s: status %s", e.address, e.status) }

// number finds a number in a JSON document.
func number(document []byte, path string) (float64, error) {
	var at any
	if err := json.Unmarshal(document, &at); err != nil {
		return 0, fmt.Errorf("the response is not valid JSON: %w", err)
	}
	for _, key := range strings.Split(path, ".") {
		found := false
		switch in := at.(type) {
		case map[string]any:
			at, found = in[key]
		case []any:
			if i, err := strconv.Atoi(key); err == nil && i >= 0 && i < len(in) {
				at, found = in[i], true
			}
		}
		if !found {
			return 0, fmt.Errorf("the response has no %s", path)
		}
	}
	switch v := at.(type) {
	case float64:
		return v, nil
	case bool:
		if v {
			return 1, nil
		}
		return 0, nil
	}
	return 0, fmt.Errorf("%s in the response is not a number", path)
}

// Query asks a Prometheus server for the one number that a query gives now, by its HTTP API (prometheus.io/docs/prometheus/latest/querying/api).
func (c Credentials) Query(ctx context.Context, server, query string) (float64, error) {
	body, err := getMetric(ctx, server+"/api/v1/query?"+url.Values{"query": {query}}.Encode(), c)
	var refused *statusError
	if errors.As(err, &refused) {
		body = refused.body // it may say why
	} else if err != nil {
		return 0, err
	}
	var answer struct {
		Status string `json:"status"`
		Error  string `json:"error"`
		Data   struct {
			Type   string          `json:"resultType"`
			Result json.RawMessage `json:"result"`
		} `json:"data"`
	}
	if json.Unmarshal(body, &answer) != nil || answer.Status == "" {
		if refused != nil {
			return 0, refused
		}
		return 0, fmt.Errorf("%s did not return a Prometheus response; check the URL and credentials", redacted(server))
	}
	if answer.Status != "success" {
		return 0, fmt.Errorf("the query failed: %s", c.mask(answer.Error))
	}
	var sample [2]any // a time, and the value as a text
	switch answer.Data.Type {
	case "scalar":
		err = json.Unmarshal(answer.Data.Result, &sample)
	case "vector":
		var series []struct {
			Value [2]any `json:"value"`
		}
		switch err = json.Unmarshal(answer.Data.Result, &series); {
		case err != nil:
		case len(series) == 0:
			return 0, errors.New("the query returned no data")
		case len(series) > 1:
			return 0, fmt.Errorf("the query returned %d series; aggregate them, for example with sum() or max()",
				len(series))
		default:
			sample = series[0].Value
		}
	default:
		return 0, fmt.Errorf("the query returned a %s, not a number", answer.Data.Type)
	}
	text, _ := sample[1].(string)
	value, bad := strconv.ParseFloat(text, 64)
	if err != nil || bad != nil {
		return 0, fmt.Errorf("the query returned %q, which is not a number", text)
	}
	if math.IsNaN(value) || math.IsInf(value, 0) {
		return 0, fmt.Errorf("the query returned %s; check for a division by zero", text)
	}
	return value, nil
}

// Tasks puts the addresses of tasks into a query, in place of [manifest.TasksWord].
func Tasks(query string, addresses []string) string {
	addresses = slices.Clone(addresses)
	slices.Sort(addresses)
	for i, a := range addresses {
		addresses[i] = strings.ReplaceAll(a, ".", "[.]") // no backslash, which PromQL would want twice
	}
	return strings.ReplaceAll(query, manifest.TasksWord, "("+strings.Join(addresses, "|")+")(:[0-9]+)?")
}

// Judge says what a value means, and why in words. stable is what the same measurement says of the stable version, where the metric wants that.
func Judge(m *manifest.Metric, value, stable float64) (rollout.Finding, string) {
	said := func(t manifest.Threshold) string {
		if _, _, relative, _ := t.Parts(); relative {
			return fmt.Sprintf("%s (stable: %s)", t, short(stable))
		}
		return string(t)
	}
	switch {
	case m.Failure != "" && holds(m.Failure, value, stable):
		return rollout.Failed, fmt.Sprintf("%s is %s", short(value), said(m.Failure))
	case m.Success != "" && holds(m.Success, value, stable):
		return rollout.Succeeded, fmt.Sprintf("%s is %s", short(value), said(m.Success))
	case m.Success != "" && m.Failure != "":
		return rollout.Inconclusive, fmt.Sprintf("%s is neither %s nor %s", short(value), said(m.Success), said(m.Failure))
	case m.Success != "":
		return rollout.Failed, fmt.Sprintf("%s is not %s", short(value), said(m.Success))
	case m.Failure != "":
		return rollout.Succeeded, fmt.Sprintf("%s is not %s", short(value), said(m.Failure))
	case len(m.Exec) > 0 && value != 0:
		return rollout.Failed, fmt.Sprintf("%s exited with %s", m.Exec[0], short(value))
	}
	return rollout.Succeeded, "the check succeeded"
}

func holds(t manifest.Threshold, value, stable float64) bool {
	comparison, text, relative, _ := t.Parts()
	limit, err := strconv.ParseFloat(text, 64)
	if relative {
		limit *= stable
	}
	if err != nil { // what was accepted is one
		return false
	}
	switch comparison {
	case "<":
		return value < limit
	case "<=":
		return value <= limit
	case ">":
		return value > limit
	case ">=":
		return value >= limit
	case "!=":
		return value != limit
	}
	return value == limit
}

func short(v float64) string { return strconv.FormatFloat(v, 'g', 4, 64) }
