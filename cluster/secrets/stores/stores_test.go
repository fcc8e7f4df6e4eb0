package stores

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestGrantsCoverWholeSegments(t *testing.T) {
	d := definition{StoreSettings: api.StoreSettings{Allow: []api.StoreGrant{
		{Source: "shop", Path: "kv/shop/*"}, {Source: "shop", Path: "db/shop"}, {Source: "blog", Path: "kv/blog"},
	}}}
	for path, want := range map[string]bool{
		"kv/shop/a": true, "kv/shop/a/b": true, "db/shop": true,
		"kv/shop": false, "kv/shopping/a": false, "db/shop/a": false, "kv/blog": false,
	} {
		if d.allows("shop", path) != want || d.allows("shop#1", path) {
			t.Errorf("%s: want %t for the source and false for its preview", path, want)
		}
	}
}

func readVariables(t *testing.T, p provider, path string) ([]manifest.Variable, error) {
	r, err := p.read(t.Context(), path)
	if err != nil {
		return nil, err
	}
	return r.variables()
}

func TestHTTPProvider(t *testing.T) {
	bodies := map[string]string{
		"/good": `{"A": "x\ny", "B": 12345678901234567890, "C": null}`, "/empty": `{}`, "/text": "marker",
		"/nul": `{"A": "marker\u0000"}`, "/large": `{"A": "` + strings.Repeat("marker", maxResponse) + `"}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, ok := bodies[r.URL.Path]; {
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "/good", http.StatusTemporaryRedirect)
		case !ok || r.Header.Get("Authorization") != "Bearer token":
			http.Error(w, "marker", http.StatusForbidden)
		default:
			io.WriteString(w, body)
		}
	}))
	defer server.Close()
	p := provider{StoreSettings: api.StoreSettings{Kind: api.StoreHTTP, URL: server.URL}}
	p.Token = "token"
	want := []manifest.Variable{
		{Name: "A", Value: "x\ny"}, {Name: "B", Value: "12345678901234567890", JSON: true}, {Name: "C", Plain: true},
	}
	if got, err := readVariables(t, p, "good"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	for _, path := range []string{"empty", "text", "nul", "large", "moved", "denied"} {
		if _, err := readVariables(t, p, path); err == nil || strings.Contains(err.Error(), "marker") {
			t.Errorf("%s: got %v, want an error without the response", path, err)
		}
	}
}

func TestCommandProvider(t *testing.T) {
	dir := t.TempDir()
	command := Command{Path: filepath.Join(dir, "store"), Log: filepath.Join(dir, "log")}
	script := "#!/bin/sh\n[ $2 = good ] || { echo marker; echo marker >&2; exit 3; }\necho \"{\\\"STORE\\\": \\\"$1\\\"}\"\n"
	if err := os.WriteFile(command.Path, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	p := provider{StoreSettings: api.StoreSettings{Name: "own", Kind: api.StoreCommand}, command: command}
	want := []manifest.Variable{{Name: "STORE", Value: "own"}}
	if got, err := readVariables(t, p, "good"); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	_, err := readVariables(t, p, "bad")
	if log, _ := os.ReadFile(command.Log); err == nil || strings.Contains(err.Error(), "marker") || len(log) == 0 {
		t.Errorf("got %v and the log %q", err, log)
	}
	os.Chmod(command.Path, 0o777)
	if _, err := readVariables(t, p, "good"); err == nil {
		t.Error("ran a program that other users can change")
	}
}

func TestLeaseIsReplacedWithHalfOfItsTTLLeft(t *testing.T) {
	const ttl = 60 * time.Second
	start := time.Unix(1e9, 0)
	for limit := ttl; limit < 5*ttl; limit += 7 * time.Second {
		l, now := lease{TTL: manifest.Duration(ttl), Expires: start.Add(ttl)}, start
		for ; !l.needsReplacement(definition{}, now); now = now.Add(time.Second) {
			if l.needsRenewal(now) {
				granted := min(ttl, limit-now.Sub(start))
				l = l.renewed(now, response{Renewable: true, Seconds: int(granted.Seconds())}, nil)
			}
		}
		if left := limit - now.Sub(start); left != ttl/2 {
			t.Errorf("with a maximum of %s, it is replaced with %s left", limit, left)
		}
	}
	l := lease{TTL: manifest.Duration(ttl), Expires: start.Add(ttl)}
	if l.renewed(start, response{}, errors.New("down")).needsReplacement(definition{}, start) {
		t.Error("an outage replaces a valid lease")
	}
	if !l.renewed(start, response{}, statusError(http.StatusBadRequest)).needsReplacement(definition{}, start) {
		t.Error("a lease that Vault has lost is kept")
	}
}
