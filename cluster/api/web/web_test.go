package web

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const testOrigin = "https://ui.test"

// testUser's API responds with the user's name. Its /v1/changes lasts as long as the request.
func testUser(name string) User {
	return User{name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/changes" {
			<-r.Context().Done()
		}
		fmt.Fprint(w, name)
	})}
}

func newTestServer(oidc *OIDC) *Server {
	u, _ := url.Parse(testOrigin)
	authenticate := func(token string) (User, error) {
		if token != "valid" {
			return User{}, errors.New("unknown token")
		}
		return testUser("ops"), nil
	}
	return New(Config{URL: u, OIDC: oidc, Authenticate: authenticate, Logger: slog.New(slog.DiscardHandler)})
}

func request(s *Server, method, path, body string, header http.Header) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, testOrigin+path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header = header
	if host := header.Get("Host"); host != "" {
		r.Host = host
	}
	s.ServeHTTP(w, r)
	return w
}

// sessionOf returns the headers that a browser sends after a response.
func sessionOf(w *httptest.ResponseRecorder) http.Header {
	var body struct{ CSRF string }
	_ = json.Unmarshal(w.Body.Bytes(), &body)
	cookie, _, _ := strings.Cut(w.Header().Get("Set-Cookie"), ";")
	return http.Header{"Cookie": {cookie}, csrfHeader: {body.CSRF}}
}

func signIn(s *Server) *httptest.ResponseRecorder {
	return request(s, "POST", "/auth/session", `{"token":"valid"}`, nil)
}

func followLink(s *Server, link string) *httptest.ResponseRecorder {
	_, ticket, _ := strings.Cut(link, "ticket=")
	return request(s, "POST", "/auth/session", `{"ticket":"`+ticket+`"}`, nil)
}

func TestRequestChecks(t *testing.T) {
	s := newTestServer(nil)
	response := signIn(s)
	cookie := response.Header().Get("Set-Cookie")
	if !strings.HasPrefix(cookie, "__Host-") || !strings.HasSuffix(cookie, "HttpOnly; Secure; SameSite=Strict") {
		t.Errorf("cookie: %s", cookie)
	}
	for _, c := range []struct {
		method, header, value string
		want                  int
	}{
		{"POST", "Origin", testOrigin, 200},
		{"POST", "Origin", "https://other.test", 403},
		{"POST", "Sec-Fetch-Site", "same-site", 403},
		{"GET", "Host", "ui.test:8443", 200},
		{"GET", "Host", "other.test", 421},
		{"GET", "Cookie", "", 401},
		{"GET", csrfHeader, "", 401},
		{"GET", csrfHeader, sessionOf(signIn(s)).Get(csrfHeader), 401},
	} {
		header := sessionOf(response)
		header.Set(c.header, c.value)
		if w := request(s, c.method, "/v1/status", "", header); w.Code != c.want {
			t.Errorf("%+v: status %d", c, w.Code)
		}
	}
	for _, body := range []string{"", "{}", `{"token":"x"}`, strings.Repeat(" ", 5000) + `{"token":"valid"}`} {
		if w := request(s, "POST", "/auth/session", body, nil); w.Code < 400 || w.Header().Get("Set-Cookie") != "" {
			t.Errorf("%.20q signed in", body)
		}
	}
}

func TestEndedSessionClosesItsStreams(t *testing.T) {
	for name, end := range map[string]func(*Server, http.Header){
		"sign-out": func(s *Server, h http.Header) { request(s, "DELETE", "/auth/session", "", h) },
		"expiry":   func(*Server, http.Header) { time.Sleep(sessionLifetime) },
		"limit": func(s *Server, _ http.Header) {
			for range maxSessionsPerUser {
				signIn(s)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(nil)
			session, streamed := sessionOf(signIn(s)), make(chan int, 1)
			go func() { streamed <- request(s, "GET", "/v1/changes", "", session).Code }()
			synctest.Wait()
			end(s, session)
			synctest.Wait()
			if len(streamed) == 0 || <-streamed != 200 || request(s, "GET", "/v1/status", "", session).Code != 401 {
				t.Errorf("%s did not end the session", name)
			}
		})
	}
}

func TestLinkWorksOnceAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(nil)
		link, late := s.Link(testUser("root")), s.Link(testUser("root"))
		first, second := followLink(s, link).Code, followLink(s, link).Code
		time.Sleep(ticketLifetime + time.Second)
		if expired := followLink(s, late).Code; first != 200 || second != 401 || expired != 401 {
			t.Errorf("first use %d, second use %d, late use %d", first, second, expired)
		}
	})
}

func TestAssets(t *testing.T) {
	s, total := newTestServer(nil), 0
	for name := range assets() {
		w := request(s, "GET", "/"+name, "", http.Header{"Accept-Encoding": {"gzip"}})
		total += w.Body.Len()
		if w.Header().Get("Content-Type") == "" || w.Header().Get("Content-Security-Policy") == "" {
			t.Errorf("%s: headers %v", name, w.Header())
		}
		if again := request(s, "GET", "/"+name, "", http.Header{"If-None-Match": w.Header()["Etag"]}); again.Code != 304 {
			t.Errorf("%s: status %d for a cached copy", name, again.Code)
		}
	}
	if total == 0 || total > 300_000 {
		t.Errorf("the page has %d bytes gzipped; the budget is 300 kB", total)
	}
}

func TestAddressCheck(t *testing.T) {
	for address, want := range map[Address]string{
		{Listen: "[::1]:7480"}:                                "<nil>",
		{Listen: "127.0.0.1:1", URL: "https://ui.test/"}:      "<nil>",
		{Listen: "7480"}:                                      "must be an address",
		{Listen: ":7480", URL: "https://ui.test"}:             "TLS is required",
		{Listen: ":7480", CertFile: "c"}:                      "together",
		{Listen: "0.0.0.0:7480", CertFile: "c", KeyFile: "k"}: "set --ui-url",
		{Listen: "127.0.0.1:1", URL: "http://ui.test"}:        "only on loopback",
		{Listen: "127.0.0.1:1", URL: "https://ui.test/path"}:  "without a path",
	} {
		if err := address.Check(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%+v: got %v, want %q", address, err, want)
		}
	}
}

func TestTLSSurvivesAnIncompleteRenewal(t *testing.T) {
	donor := httptest.NewTLSServer(nil)
	defer donor.Close()
	key, _ := x509.MarshalPKCS8PrivateKey(donor.TLS.Certificates[0].PrivateKey)
	file := filepath.Join(t.TempDir(), "pair.pem")
	pair := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: donor.Certificate().Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := os.WriteFile(file, pair, 0o600); err != nil {
		t.Fatal(err)
	}
	l, u, err := Address{Listen: "127.0.0.1:0", CertFile: file, KeyFile: file}.Open(t.Context())
	if err := errors.Join(err, os.Truncate(file, 10)); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go http.Serve(l, New(Config{URL: u}))
	resp, err := donor.Client().Get(u.String())
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || resp.TLS == nil {
		t.Errorf("%s: %s", u, resp.Status)
	}
}
