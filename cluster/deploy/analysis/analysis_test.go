package analysis

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		success, failure manifest.Threshold
		value, stable    float64
		want             rollout.Finding
		said             string
	}{
		{"< 0.05", "", 0.01, 0, rollout.Succeeded, "0.01 is < 0.05"},
		{"< 0.05", "", 0.05, 0, rollout.Failed, "0.05 is not < 0.05"},
		{"", ">= 0.1", 0.1, 0, rollout.Failed, "0.1 is >= 0.1"},
		{"", ">= 0.1", 0.0999, 0, rollout.Succeeded, "0.0999 is not >= 0.1"},
		{"< 0.05", "> 0.1", 0.07, 0, rollout.Inconclusive, "0.07 is neither < 0.05 nor > 0.1"},
		{"<= 1.2 * stable", "", 12, 10, rollout.Succeeded, "12 is <= 1.2 * stable (stable: 10)"},
		{"<=1.2*stable", "", 12.1, 10, rollout.Failed, "12.1 is not <=1.2*stable (stable: 10)"},
		{"== stable", "", 3, 3, rollout.Succeeded, "3 is == stable (stable: 3)"},
		{"!= 0", "", 0, 0, rollout.Failed, "0 is not != 0"},
		{"> -1e-3", "", 0, 0, rollout.Succeeded, "0 is > -1e-3"},
		{"", "", 5, 0, rollout.Succeeded, "the check succeeded"},
	} {
		m := manifest.Metric{Success: c.success, Failure: c.failure}
		if got, said := Judge(&m, c.value, c.stable); got != c.want || said != c.said {
			t.Errorf("%g by %+v: %s, %s; want %s, %s", c.value, m, got, said, c.want, c.said)
		}
	}
	if got, said := Judge(&manifest.Metric{Exec: []string{"check"}}, 2, 0); got != rollout.Failed || said != "check exited with 2" {
		t.Errorf("a command that fails: %s, %s", got, said)
	}
}

func TestAsk(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/stats":
			fmt.Fprint(w, `{"queue": {"depth": 17, "open": true, "name": "jobs"}, "workers": [{"busy": 0.5}]}`)
		case "/slow":
			<-r.Context().Done()
		case "/moved":
			http.Redirect(w, r, "/broken", http.StatusFound)
		case "/broken":
			http.Error(w, "no", http.StatusServiceUnavailable)
		}
	}))
	defer srv.Close()
	_, port, _ := net.SplitHostPort(srv.Listener.Addr().String())
	number, _ := strconv.Atoi(port)
	for _, c := range []struct{ path, json, want string }{
		{"/", "", ""}, {"/moved", "", ""},
		{"/broken", "", "status 503 Service Unavailable"},
		{"/stats", "queue.depth", "17"}, {"/stats", "queue.open", "1"}, {"/stats", "workers.0.busy", "0.5"},
		{"/stats", "workers.1.busy", "the response has no workers.1.busy"}, {"/stats", "queue.depth.x", "the response has no queue.depth.x"}, {"/stats", "queue.name", "is not a number"},
		{"/", "a", "the response is not valid JSON"},
		{"/slow", "", "timed out"},
	} {
		ctx, cancel := t.Context(), context.CancelFunc(func() {})
		if c.path == "/slow" {
			ctx, cancel = context.WithTimeout(ctx, 50*time.Millisecond)
		}
		got, err := Ask(ctx, &manifest.Metric{HTTP: c.path, JSON: c.json, Port: uint16(number)}, "127.0.0.1")
		cancel()
		said := fmt.Sprint(got)
		if err != nil {
			said = err.Error()
		}
		if !strings.Contains(said, c.want) || (err == nil) != (c.want == "" || c.want[0] < 'A') {
			t.Errorf("%s %s: %v, %v; want %s", c.path, c.json, got, err, c.want)
		}
	}
	if _, err := Ask(t.Context(), &manifest.Metric{TCP: true, Port: uint16(number)}, "127.0.0.1"); err != nil {
		t.Errorf("a port that listens: %v", err)
	}
	if got, err := Number(t.Context(), srv.URL+"/stats", "queue.depth"); got != 17 || err != nil {
		t.Errorf("a number of an address: %v, %v", got, err)
	}
	if _, err := Number(t.Context(), strings.Replace(srv.URL, "//", "//ann:hunter2@", 1)+"/broken", "a"); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("an error with a password in it: %v", err)
	}
	srv.Close()
	if _, err := Ask(t.Context(), &manifest.Metric{TCP: true, Port: uint16(number)}, "127.0.0.1"); err == nil {
		t.Error("nobody listens, and it is no error")
	}
}

// The answers are of the HTTP API's documentation, and of a Prometheus 2.42.
func TestQuery(t *testing.T) {
	answers := map[string]string{
		"one":     `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1435781451.781,"0.25"]}]}}`,
		"scalar":  `{"status":"success","data":{"resultType":"scalar","result":[1435781451.781,"2"]}}`,
		"two":     `{"status":"success","data":{"resultType":"vector","result":[{"metric":{"a":"b"},"value":[1,"1"]},{"metric":{},"value":[1,"0"]}]}}`,
		"none":    `{"status":"success","data":{"resultType":"vector","result":[]}}`,
		"text":    `{"status":"success","data":{"resultType":"string","result":[1,"foo"]}}`,
		"nan":     `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"NaN"]}]}}`,
		"inf":     `{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"+Inf"]}]}}`,
		"refused": `{"status":"error","errorType":"bad_data","error":"1:5: parse error: unexpected end of input"}`,
		"other":   `<html>`,
		"odd":     `{"status":"success","data":{"resultType":"vector","result":{"a":1}}}`,
	}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/query" {
			http.NotFound(w, r)
			return
		}
		if r.FormValue("query") == "refused" {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprint(w, answers[r.FormValue("query")])
	}))
	defer srv.Close()
	for query, want := range map[string]string{
		"one": "0.25", "scalar": "2", "two": "2 series", "none": "returned no data", "text": "a string, not a number", "nan": "division by zero", "inf": "division by zero",
		"refused": "the query failed: 1:5: parse error", "other": "did not return a Prometheus response", "odd": "not a number",
	} {
		value, err := (Credentials{}).Query(t.Context(), srv.URL, query)
		said := fmt.Sprint(value)
		if err != nil {
			said = err.Error()
		}
		if !strings.Contains(said, want) {
			t.Errorf("%s: %s; want %s", query, said, want)
		}
	}
	if _, err := (Credentials{}).Query(t.Context(), srv.URL+"/elsewhere", "one"); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("a server that is something else: %v", err)
	}
}

func TestTasks(t *testing.T) {
	addresses := []string{"10.1.0.5", "10.1.0.4"}
	got := Tasks(`up{instance=~"{{tasks}}"}`, addresses)
	if addresses[0] != "10.1.0.5" || addresses[1] != "10.1.0.4" {
		t.Errorf("the addresses of the caller became %q", addresses)
	}
	if want := `up{instance=~"(10[.]1[.]0[.]4|10[.]1[.]0[.]5)(:[0-9]+)?"}`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// FuzzAnswers has answers that nobody expects.
func FuzzAnswers(f *testing.F) {
	f.Add(`{"a": [1]}`, "a.0")
	f.Add(`[[[]]]`, "0.0.0.0")
	f.Add(`{"": null}`, "")
	f.Fuzz(func(_ *testing.T, document, path string) { _, _ = number([]byte(document), path) })
}

func TestErrorsHideCredentials(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, err := strconv.Atoi(strings.Split(r.URL.Path, "/")[1])
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(status)
	}))
	defer srv.Close()
	for path, want := range map[string]string{
		"/308": "status 308", "/401": "status 401", "/200": "Prometheus response", "/cut": "EOF", "/%zz": "invalid",
	} {
		for _, user := range []string{"robot:hunter2@", "hunter2@"} {
			address := strings.Replace(srv.URL, "//", "//"+user, 1) + path
			_, queryErr := (Credentials{}).Query(t.Context(), address, "up")
			_, numberErr := Number(t.Context(), address+"?key=hunter2", "a")
			if got := fmt.Sprint(queryErr, numberErr); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
				t.Errorf("%s: %s, want %q and no credential", path, got, want)
			}
		}
	}
}

func TestQueryHonorsRetryAfter(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer srv.Close()
	defer pausedUntil.Clear()
	for _, want := range []string{"status 429", "asked to wait until"} {
		if _, err := (Credentials{}).Query(t.Context(), srv.URL, want); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
