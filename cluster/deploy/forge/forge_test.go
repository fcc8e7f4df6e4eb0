package forge

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

const testToken = "the-secret-token"

func sourceAt(url string, spec api.ForgeSpec) admission.Source {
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
		{"github", "ssh://git@ssh.github.com:443/o/r.git", "", "https://api.github.com o/r"},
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

func TestLocateWithoutTLS(t *testing.T) {
	for _, c := range [][3]string{
		{"http://h.test:3000/o/r.git", "", "http://h.test:3000/api/v1"},
		{"git@h.test:o/r.git", "http://h.test:3000/api/v1", "http://h.test:3000/api/v1"},
	} {
		src := sourceAt(c[0], api.ForgeSpec{Kind: "gitea", API: c[1]})
		if _, _, err := Locate(src); err == nil || !strings.Contains(err.Error(), "--plain-http") {
			t.Errorf("%v: the refusal should name the flag: %v", c, err)
		}
		src.PlainHTTP = true
		if root, _, err := Locate(src); root != c[2] {
			t.Errorf("%v: got %q, %v", c, root, err)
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
		{401, "", "", "`gitopsctl source set NAME --token-file FILE`", 2},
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

func TestGiteaFindsALabelOnALaterPage(t *testing.T) {
	for _, ignoresPages := range []bool{false, true} {
		c := serve(t, api.ForgeSpec{Kind: "forgejo"}, func(w http.ResponseWriter, r *http.Request) {
			events := make([]string, 36)
			for i := range events {
				events[i] = fmt.Sprintf(`{"id": %d, "type": "comment"}`, i+1)
			}
			events[35] = `{"id": 36, "type": "label", "body": "1", "label": {"name": "plan"}}`
			if page, _ := strconv.Atoi(r.FormValue("page")); !ignoresPages {
				events = events[min(30*max(page-1, 0), 36):min(30*max(page, 1), 36)]
			}
			fmt.Fprint(w, "["+strings.Join(events, ",")+"]")
		})
		if last, err := c.LastLabeled(t.Context(), 1, "plan"); err != nil || last.ID != 36 {
			t.Errorf("got %+v, %v", last, err)
		}
	}
}

func TestGitLabStatusJoinsTheHeadPipelineAndChangesItsText(t *testing.T) {
	posts, isPending := make(chan string, 10), new(atomic.Bool)
	c := serve(t, api.ForgeSpec{Kind: "gitlab"}, func(w http.ResponseWriter, r *http.Request) {
		var s map[string]string
		json.NewDecoder(r.Body).Decode(&s)
		switch _, path, _ := strings.Cut(r.URL.Path, "/o/r/"); {
		case path == "merge_requests/7":
			fmt.Fprint(w, `{"target_project_id": 1, "head_pipeline": {"id": 9, "project_id": 1, "sha": "m", "ref": "r"}}`)
		case path == "repository/commits/m":
			fmt.Fprint(w, `{"parent_ids": ["base", "head"]}`)
		case isPending.Swap(s["state"] == Pending) && s["state"] == Pending:
			http.Error(w, `{"message": "Cannot transition status via :enqueue from :pending"}`, http.StatusBadRequest)
		default:
			posts <- strings.Join([]string{path, s["pipeline_id"], s["ref"], s["state"], s["description"]}, " ")
		}
	})
	if stale, err := c.(PipelineFinder).HeadPipeline(t.Context(), 7, "newer"); err != nil || stale.ID != 0 {
		t.Errorf("a new commit has the pipeline %+v, %v", stale, err)
	}
	pipeline, err := c.(PipelineFinder).HeadPipeline(t.Context(), 7, "head")
	for _, text := range []string{"a", "b"} {
		if err == nil {
			err = c.SetStatus(t.Context(), Status{Commit: "head", State: Pending, Description: text, Pipeline: pipeline})
		}
	}
	if err != nil || len(posts) != 3 {
		t.Fatalf("%d statuses, %v", len(posts), err)
	}
	for _, want := range []string{"pending a", "canceled b", "pending b"} {
		if got := <-posts; got != "statuses/m 9 r "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDeleteBranchIgnoresAMissingOne(t *testing.T) {
	for kind, want := range map[string]string{
		"github": "/git/refs/heads/a/b", "gitea": "/branches/a/b", "gitlab": "/repository/branches/a%2Fb",
	} {
		c := serve(t, api.ForgeSpec{Kind: kind}, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete && strings.HasSuffix(r.URL.EscapedPath(), want) {
				w.WriteHeader(http.StatusNotFound)
			} else {
				w.WriteHeader(http.StatusTeapot)
			}
		})
		if err := c.(BranchDeleter).DeleteBranch(t.Context(), "a/b"); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestValidationErrorsAreQuoted(t *testing.T) {
	for list, want := range map[string]string{
		`[{"code": "custom", "message": "no commits"}]`:      "Validation Failed (no commits)",
		`[{"field": "base", "code": "invalid"}, "too long"]`: "Validation Failed (base invalid, too long)",
		`null`: "Validation Failed",
	} {
		_, err := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"message": "Validation Failed", "errors": `+list+`}`, http.StatusUnprocessableEntity)
		}).Propose(t.Context(), Proposal{})
		if !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyMissingRulesetsAreIgnored(t *testing.T) {
	for status, want := range map[int]bool{403: true, 404: true, 429: false, 500: false} {
		var isMerged atomic.Bool
		err := serve(t, api.ForgeSpec{Kind: "github"}, func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/rules/") {
				w.WriteHeader(status)
			}
			isMerged.Store(r.Method == http.MethodPut)
			fmt.Fprint(w, `{"mergeable_state": "clean"}`)
		}).(Merger).Merge(t.Context(), 1, "head")
		if isMerged.Load() != want || (err == nil) != want {
			t.Errorf("status %d: merged %t, error %v", status, isMerged.Load(), err)
		}
	}
}
