package git

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A server may lack any capability, and may acknowledge stored commits in each of three ways.
func TestFetchWithFewerCapabilities(t *testing.T) {
	t.Parallel()
	for _, hidden := range []string{"multi_ack_detailed", "multi_ack_detailed multi_ack", "side-band-64k", "shallow"} {
		t.Run(hidden, func(t *testing.T) {
			t.Parallel()
			b := newRepo(t)
			backend := gitHTTP(b, nil)
			url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				response := httptest.NewRecorder()
				backend.ServeHTTP(response, r)
				body := response.Body.String()
				for name := range strings.FieldsSeq(hidden) {
					if r.Method == http.MethodGet {
						body = strings.Replace(body, name+" ", strings.Repeat("x", len(name))+" ", 1)
					}
				}
				w.Header().Set("Content-Type", response.Header().Get("Content-Type"))
				io.WriteString(w, body)
			}))
			spec := Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
			s := newStore(t, Limits{})
			for _, version := range []string{"1", "2", "3"} {
				b.push(map[string]string{"n": version, "large": randomText(200_000) + version})
				if got := readCheckout(t, mustPull(t, s, spec).Dir)["n"]; got != version {
					t.Fatalf("got version %q, want %s", got, version)
				}
			}
		})
	}
}

func TestInterruptedPackIsTransient(t *testing.T) {
	t.Parallel()
	pack := packOf(1, packEntry(3, 5, nil, []byte("hello")))
	url, ca := tlsServer(t, packAnswer("0008NAK\n"+string(band(pack[:20]))))
	_, err := pull(t, newStore(t, Limits{}), Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{CA: ca}})
	wantError(t, err, Unreachable, "closed before the response")
}

func TestAdvertisements(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 40)
	main := id + " refs/heads/main\x00 agent=x\n"
	for name, c := range map[string]struct {
		lines []string
		refs  int
	}{
		"empty":             {nil, 0},
		"only capabilities": {[]string{strings.Repeat("0", 40) + " capabilities^{}\x00ofs-delta\n"}, 0},
		"version 1":         {[]string{"version 1\n", main}, 1},
		"shallow server":    {[]string{main, "shallow " + id + "\n"}, 1},
		"invalid names":     {[]string{main, id + " .have\n", id + " refs/heads/../x\n"}, 1},
	} {
		var in bytes.Buffer
		for _, line := range c.lines {
			pkt(&in, line)
		}
		if _, _, err := readAdvert(bytes.NewReader(in.Bytes()), false); !errors.Is(err, Unreachable) {
			t.Errorf("%s, without the final flush: %v", name, err)
		}
		in.WriteString("0000")
		if a, _, err := readAdvert(&in, false); err != nil || len(a.refs) != c.refs {
			t.Errorf("%s: got %v, %v; want %d refs", name, a, err, c.refs)
		}
	}
}

func TestTooManyRefs(t *testing.T) {
	var in bytes.Buffer
	id := strings.Repeat("a", 40)
	pkt(&in, id+" HEAD\x00\n")
	for i := range maxRefs + 1 {
		pkt(&in, fmt.Sprint(id, " refs/tags/", i))
	}
	_, _, err := readAdvert(&in, false)
	wantError(t, err, TooLarge, "more than 500000 refs")
}

func TestPushReports(t *testing.T) {
	t.Parallel()
	for report, want := range map[string]error{
		"000eunpack ok\n000eok refs/x\n0000":      nil,
		"000eunpack ok\n0013ng refs/x hook\n0000": PushRejected,
		"0010unpack full\n0000":                   PushRejected,
		"000eunpack ok\n0000":                     Unreachable,
		"000eunpack ok\n":                         Unreachable,
		"":                                        Unreachable,
		"000eERR denied":                          AuthFailed,
	} {
		if err := decodePushReport(limitedPushReport(strings.NewReader(report))); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", report, err, want)
		}
	}
}

// Git ignores what it cannot use in an advertisement. go-git alone rejects all of it, but accepts malformed IDs.
func TestUnusualAdvertisements(t *testing.T) {
	t.Parallel()
	id := strings.Repeat("a", 40)
	main := id + " refs/heads/main"
	for lines, want := range map[string]error{
		main:                                     nil,
		main + "\x00agent= session-id= filter=x": nil,
		main + "\x00agent=proxy agent=git":       nil,
		main + "\x00\n" + id + " refs/heads/my draft": nil,
		"version 1\n" + main + "\x00":                 nil,
		"version 2\n" + main + "\x00":                 Corrupt,
		id + " HEAD\x00\nxyz refs/heads/main":         Corrupt,
		id + id[:24] + " HEAD\x00":                    InvalidSource,
	} {
		url, ca := tlsServer(t, advertise(func(w io.Writer) {
			for line := range strings.Lines(lines) {
				pkt(w, line)
			}
			io.WriteString(w, "0000")
		}))
		spec := Spec{Name: "shop", URL: url + "/repo.git", Branch: "main", Auth: Auth{CA: ca}}
		if _, err := newStore(t, Limits{}).Resolve(testCtx(t), spec); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", lines, err, want)
		}
	}
}

// go-git keeps every acknowledgment in memory.
func TestAcknowledgmentsAreLimited(t *testing.T) {
	t.Parallel()
	url, ca := tlsServer(t, packAnswer(strings.Repeat("0031ACK "+strings.Repeat("a", 40)+"\n", 200_000)))
	_, err := pull(t, newStore(t, Limits{History: 1}), Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{CA: ca}})
	wantError(t, err, TooLarge, "before the pack")
}

// go-git's session reduces these errors to text, removes multi_ack and unescapes the path.
func TestFetchErrorsKeepTheirReason(t *testing.T) {
	t.Parallel()
	refs := advertise(func(w io.Writer) {
		pkt(w, strings.Repeat("a", 40)+" HEAD\x00multi_ack shallow\n")
		io.WriteString(w, "0000")
	})
	for _, c := range []struct {
		status int
		body   string
		reason Reason
		text   string
	}{
		{200, "", Unreachable, "closed before the response"},
		{200, "000eERR denied", AuthFailed, "server error: denied"},
		{200, "0000000eERR denied", AuthFailed, "server error: denied"},
		{200, "0000zzzz", Unreachable, "not use the Git protocol"},
		{200, "000dshallow x", Corrupt, "malformed line"},
		{200, "00000008junk", Corrupt, "malformed line"},
		{200, "00000000", Corrupt, "malformed line"},
		{403, "", AuthFailed, "status 403"},
	} {
		url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/old/info/refs":
				http.Redirect(w, r, "/c%23/info/refs", http.StatusFound)
			case "/c#/info/refs":
				refs(w, r)
			default:
				request, _ := io.ReadAll(r.Body)
				if r.URL.Path != "/c#/git-upload-pack" || !bytes.Contains(request, []byte("multi_ack")) {
					t.Errorf("%s received %q", r.URL, request)
				}
				w.WriteHeader(c.status)
				io.WriteString(w, c.body)
			}
		}))
		_, err := pull(t, newStore(t, Limits{}), Spec{Name: "shop", URL: url + "/old", Auth: Auth{CA: ca}})
		wantError(t, err, c.reason, c.text)
	}
}

func TestPackHasItsOwnLimit(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	content := make([]byte, maxNegotiation+1<<20)
	rand.Read(content)
	b.push(map[string]string{"large": string(content)})
	url, ca := tlsServer(t, gitHTTP(b, nil))
	spec := Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
	mustPull(t, newStore(t, Limits{}), spec)
	_, err := pull(t, newStore(t, Limits{Pack: 4 << 20, History: 1}), spec)
	wantError(t, err, TooLarge, "the pack is larger than 4MiB")
}

func newCommitOn(b *builder) NewCommit {
	return NewCommit{
		Parent: b.push(map[string]string{"f": "old"}),
		Branch: "main",
		Files:  map[string][]byte{"f": []byte("new")},
		Author: "bot <bot@example.com>",
	}
}

func TestPushOverSSH(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.run("", "config", "receive.hideRefs", "refs/heads/protected")
	c := newCommitOn(b)
	spec := newSSH(t, b).spec(b)
	s := newStore(t, Limits{})
	if err := s.Push(testCtx(t), spec, c); err != nil || b.run("", "show", "main:f") != "new" {
		t.Fatalf("not pushed: %v", err)
	}
	c.Branch = "protected"
	wantError(t, s.Push(testCtx(t), spec, c), PushRejected, "hidden ref")
}

func TestRejectedPushHasTheMessageOfTheHook(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.run("", "config", "http.receivepack", "true")
	c := newCommitOn(b)
	hooks := t.TempDir()
	b.run("", "config", "core.hooksPath", hooks)
	script := "#!/bin/sh\necho 'no ticket number' >&2\necho 'in the subject " + canary + "'\nexit 1\n"
	if err := os.WriteFile(filepath.Join(hooks, "pre-receive"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	url, ca := tlsServer(t, gitHTTP(b, nil))
	overHTTP := Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
	for _, spec := range []Spec{overHTTP, newSSH(t, b).spec(b)} {
		err := newStore(t, Limits{}).Push(testCtx(t), spec, c)
		wantError(t, err, PushRejected, "pre-receive hook declined: no ticket number in the subject")
		if spec == overHTTP && strings.Contains(err.Error(), canary) {
			t.Errorf("the error has the token: %v", err)
		}
	}
}

// go-git's session alone takes an empty response, or a report without the ref, for success.
func TestPushOverHTTPNeedsConfirmation(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.run("", "config", "http.receivepack", "true")
	c := newCommitOn(b)
	backend := gitHTTP(b, nil)
	inBand := func(report string) string { return string(band([]byte(report))) }
	for report, want := range map[string]error{
		"":                              Unreachable,
		inBand("000eunpack ok\n"):       Unreachable,
		inBand("000eunpack ok\n0000"):   Unreachable,
		inBand("0010unpack full\n0000"): PushRejected,
		"000eERR denied":                AuthFailed,
		"000b\x03denied":                AuthFailed,
	} {
		url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/git-receive-pack") {
				io.WriteString(w, report)
				return
			}
			backend.ServeHTTP(w, r)
		}))
		spec := Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
		if err := newStore(t, Limits{}).Push(testCtx(t), spec, c); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", report, err, want)
		}
	}
}
