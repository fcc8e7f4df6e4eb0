package ingress

import (
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var office = []string{"192.0.2.0/24"}

func TestExactAndRegexPaths(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, echo(t, "root")).
		with(manifest.Route{Path: "/api"}, echo(t, "api")).
		with(manifest.Route{Path: "/", Exact: true}, echo(t, "home")).
		with(manifest.Route{Path: "/login", Exact: true, AllowFrom: office}).
		with(manifest.Route{PathRegex: `^/u/[a-z]+/.*/edit$`, AllowFrom: office}).
		with(manifest.Route{PathRegex: `\.css$`}, echo(t, "css")).
		with(manifest.Route{Path: "/admin", AllowFrom: office}).
		with(manifest.Route{Host: "*.w.test", Path: "/admin/x"}, echo(t, "wild")).
		with(manifest.Route{Host: "b.w.test", Path: "/ADMIN", AllowFrom: office}))
	for target, want := range map[string]string{
		"a.test/": "200 home", "a.test/x": "200 root", "a.test/api/a.css": "200 css", "a.test/login/x": "200 root",
		"a.test/login": "403", "a.test/login/": "400", "a.test/LOGIN": "400", "a.test//login": "400", "a.test/login;x": "400",
		"a.test/u/a/b/edit": "403", "a.test/u/a/b/%65dit": "403", "a.test/u/a/b/view": "200 root",
		"a.test/u/a/b/EDIT": "400", "a.test/u/a/b/edit/": "400", "a.test/u//a/b/edit": "400", "a.test/u/a/%0A/edit": "400",
		"a.test/admin/a.css": "200 css", "a.test/admin/a;.css": "400", "a.test/admin/a.css/../b": "400",
		"b.w.test/admin/x": "400", "c.w.test/admin/x": "200 wild",
	} {
		r.expect(want, "GET "+target)
	}
}

func TestNamedRulesAndPasswordFormats(t *testing.T) {
	// The hashes of "test" are from openssl passwd and htpasswd -s.
	users := must(manifest.ParseUsers([]byte("apr:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/\n" +
		"md5:$1$abcd$T2SbKcrpFB8biuNpvb0F4.\nsha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n")))
	table := tableOf(manifest.Route{}, echo(t, "app", "X-Forwarded-User")).
		with(manifest.Route{Path: "/office"}, echo(t, "office")).
		with(manifest.Route{Host: "closed.test"}, echo(t, "closed"))
	login := Route{Route: manifest.Route{BasicAuth: "users"}, Users: users}
	table.Routes[0].Rules = []Route{{}, login}
	table.Routes[1].Rules = []Route{login, {Route: manifest.Route{AllowFrom: office}}}
	table.Routes[2].IsClosed = true
	r := newRig(t, table)
	basic := func(text string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(text)) }
	for user := range users {
		r.expect("200 app / ["+user+"]", "GET a.test/", "Authorization", basic(user+":test"))
		r.expect("401", "GET a.test/", "Authorization", basic(user+":tesT"))
		r.expect("401", "GET a.test/", "Authorization", basic(user+":"))
	}
	r.expect("401", "GET a.test/", "Authorization", basic("other:test"))
	r.expect("403", "GET a.test/office", "Authorization", basic("sha:test"))
	r.expect("400", "GET a.test/OFFICE", "Authorization", basic("sha:test"))
	r.expect("503", "GET closed.test/")
}

func TestOlderProxyServesNoHostWithNewerKeys(t *testing.T) {
	table := tableOf(manifest.Route{}, echo(t, "root")).
		with(manifest.Route{Path: "/admin", Access: []string{"staff"}}, echo(t, "admin")).
		with(manifest.Route{Host: "*.test"}, echo(t, "wild")).
		with(manifest.Route{Host: "b.test"}, echo(t, "plain"))
	r := newRig(t, table.forLevel(0))
	r.expect("503", "GET a.test/admin")
	r.expect("503", "GET a.test/")
	r.expect("200 plain", "GET b.test/")
}

func TestFilters(t *testing.T) {
	long := strings.Repeat("text ", 1000)
	app := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "app")
		w.Header().Set("Content-Type", "text/plain")
		switch r.URL.Path {
		case "/long":
			io.WriteString(w, long)
		case "/fail":
			http.Error(w, "stack trace", http.StatusInternalServerError)
		case "/missing":
			http.NotFound(w, r)
		default:
			fmt.Fprint(w, r.Host, r.Header["X-Env"], r.Header["X-Debug"], r.Header["X_debug"])
		}
	})
	filters := &manifest.Filters{
		RequestHeaders:  map[string]string{"X-Env": "prod", "X-Debug": "", "Host": "inner"},
		ResponseHeaders: map[string]string{"Server": "", "Strict-Transport-Security": "max-age=1"},
		Compress:        true,
		ErrorPages:      &manifest.ErrorPages{Status: []manifest.StatusRange{{First: 500, Last: 599}}, Path: "/{status}.html"},
	}
	table := tableOf(manifest.Route{Filters: filters}, app).
		with(manifest.Route{Host: "down.test", Filters: filters}).
		with(manifest.Route{Host: "nopages.test", Filters: filters}, app).
		with(manifest.Route{Host: "pages.test"}, echo(t, "page", "Cookie"))
	table.Routes[0].ErrorPool, table.Routes[1].ErrorPool = "3", "3"
	r := newRig(t, table)
	header := r.expect("200 inner[prod] [] []", "GET a.test/", "X-Env", "dev", "X-Debug", "1", "X_Debug", "1")
	if header.Get("Server") != "" || header.Get("Strict-Transport-Security") != "max-age=1" {
		t.Errorf("response headers: %v", header)
	}
	r.expect("500 page /500.html []", "GET a.test/fail", "Cookie", "session=1")
	r.expect("404 404 page not found", "GET a.test/missing")
	r.expect("503 page /503.html", "GET down.test/")
	r.expect("500 stack trace", "GET nopages.test/fail")
	r.expect("200 "+long, "GET a.test/long", "Accept-Encoding", "identity")
	got, _ := r.do("GET a.test/long", "Accept-Encoding", "gzip")
	if text := must(io.ReadAll(must(gzip.NewReader(strings.NewReader(got[len("200 "):]))))); string(text) != long {
		t.Errorf("the compressed body is %.40q", text)
	}
}

func TestHTTPSBackend(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS.ServerName)
	}))
	defer s.Close()
	plain := echo(t, "plain")
	plain.ServerName = "b.test"
	secure := Backend{Addr: netip.MustParseAddrPort(s.Listener.Addr().String()), ServerName: "a.test"}
	r := newRig(t, tableOf(manifest.Route{}, secure).with(manifest.Route{Host: "b.test"}, plain).
		with(manifest.Route{Host: "pinned.test"}, Backend{Addr: secure.Addr, ServerName: "p", Pin: PinOf(s.Certificate())}).
		with(manifest.Route{Host: "other.test"}, Backend{Addr: secure.Addr, ServerName: "p", Pin: "other"}))
	r.expect("200 p", "GET pinned.test/")
	r.expect("502", "GET other.test/")
	r.expect("200 a.test", "POST a.test/ body")
	r.expect("502", "GET b.test/")
}
