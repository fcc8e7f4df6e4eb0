package forge

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/admission"
)

const testToken = "the-secret-token"

func sourceAt(url string, spec api.ForgeSpec) Source {
	return admission.SourceOf(api.SourceSpec{URL: url, Token: testToken, Forge: &spec})
}

func serve(t *testing.T, spec api.ForgeSpec, h http.HandlerFunc) Client {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	c, err := New(sourceAt(server.URL+"/o/r.git", spec))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestLocate(t *testing.T) {
	for _, c := range [][4]string{
		{"github", "git@github.com:o/r.git", "", "https://api.github.com o/r"},
		{"github", "ssh://git@h.test:22/o/r", "", "https://h.test/api/v3 o/r"},
		{"forgejo", "https://u@h.test:8443/git/o/r.git", "", "https://h.test:8443/git/api/v1 o/r"},
		{"gitlab", "https://h.test/g/sub/r.git", "", "https://h.test/api/v4 g/sub/r"},
		{"gitlab", "https://h.test/lab/g/r.git", "https://h.test/lab/api/v4/", "https://h.test/lab/api/v4 g/r"},
		{"gitea", "http://h.test/o/r", "", "needs an https URL"},
		{"gitea", "/srv/o/r", "", "OWNER/REPOSITORY"},
		{"other", "https://h.test/o/r", "", "unknown forge"},
	} {
		got := fmt.Sprintln(Locate(sourceAt(c[1], api.ForgeSpec{Kind: c[0], API: c[2]})))
		if !strings.Contains(got, c[3]) {
			t.Errorf("%v: %s", c, got)
		}
	}
}

func TestFailuresAreExplainedAndRateLimitsPauseRequests(t *testing.T) {
	reset := time.Now().Add(30 * time.Minute).UTC()
	quota := fmt.Sprintf("%[1]sRateLimit-Remaining:0,%[1]sRateLimit-Reset:%d", "X-", reset.Unix())
	for _, c := range []struct {
		status              int
		headers, body, want string
		requests            int32
	}{
		{403, quota, "", reset.Format(time.RFC3339), 1},
		{429, strings.ReplaceAll(quota, "X-", ""), "", reset.Format(time.RFC3339), 1},
		{403, "Retry-After:600", "", "rate limiting", 1},
		{403, "", `{"message": "secondary rate limit"}`, "rate limiting", 1},
		{401, "", `{"message": "bad ` + testToken + `"}`, "bad ***; the credentials are invalid or expired", 2},
		{403, "X-Accepted-GitHub-Permissions:statuses=write", "", "needs statuses=write", 2},
		{403, "", `{"error": "insufficient_scope", "scope": "api"}`, "needs api", 2},
		{301, "Location:/moved", "", "update the source's URL", 2},
		{422, "", "", "<nil>", 2},
	} {
		var requests atomic.Int32
		err := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			for header := range strings.SplitSeq(c.headers, ",") {
				name, value, _ := strings.Cut(header, ":")
				w.Header().Set(name, value)
			}
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}).CheckAccess(t.Context())
		if !strings.Contains(fmt.Sprint(err), c.want) || requests.Load() != c.requests {
			t.Errorf("%+v: %v after %d requests", c, err, requests.Load())
		}
	}
}

func TestPagesAreRevalidated(t *testing.T) {
	var full atomic.Int32
	c := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-None-Match") == `"e"` {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		if w.Header().Set("ETag", `"e"`); r.FormValue("page") == "" {
			w.Header().Set("Link", `</x?page=9>; rel="last", </x?page=2>; rel="next"`)
		}
		fmt.Fprintf(w, `[{"number": %d, "merged_at": null, "head": {"repo": null}, "base": {"repo": {"id": 1}}}]`,
			full.Add(1))
	})
	for range 2 {
		if open, err := c.ListOpen(t.Context()); len(open) != 2 || open[1].Number != 2 || !open[1].Fork {
			t.Fatalf("%+v, %v", open, err)
		}
	}
}

func TestAppRenewsARejectedToken(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	encoded := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	var issued atomic.Int32
	spec := api.ForgeSpec{Kind: "github", AppID: "7", AppKey: string(encoded)}
	c := serve(t, spec, func(w http.ResponseWriter, r *http.Request) {
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		dot := max(strings.LastIndex(token, "."), 0)
		signature, _ := base64.RawURLEncoding.DecodeString(token[dot+1:])
		switch sum := sha256.Sum256([]byte(token[:dot])); {
		case token == "token-2":
			fmt.Fprint(w, "[]")
		case rsa.VerifyPKCS1v15(&key.PublicKey, crypto.SHA256, sum[:], signature) != nil:
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/api/v3/app/installations/5/access_tokens":
			fmt.Fprintf(w, `{"token": "token-%d"}`, issued.Add(1))
		default:
			fmt.Fprint(w, `{"id": 5, "slug": "deploy"}`)
		}
	})
	for range 2 {
		_, err := c.ListOpen(t.Context())
		if self, _ := c.Self(t.Context()); err != nil || issued.Load() != 2 || self != "deploy[bot]" {
			t.Fatalf("error %v, %d tokens, account %s", err, issued.Load(), self)
		}
	}
}
