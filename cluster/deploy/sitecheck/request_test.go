package sitecheck

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestFetch(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/loop", http.RedirectHandler("/loop", http.StatusFound))
	mux.Handle("/login", http.RedirectHandler("http://auth.test/broken", http.StatusFound))
	mux.Handle("/secure", http.RedirectHandler("https://a.test/broken", http.StatusFound))
	mux.HandleFunc("/broken", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	mux.HandleFunc("/short", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9") })
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host, " ", r.UserAgent()) })
	mux.HandleFunc("/drop", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	mux.HandleFunc("/stall", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "9")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("/cookie", func(w http.ResponseWriter, r *http.Request) {
		if len(r.Cookies()) == 0 {
			http.SetCookie(w, &http.Cookie{Name: "seen", Value: "1"})
			http.Redirect(w, r, "/cookie", http.StatusFound)
		}
	})
	portOf := func(server *httptest.Server) uint16 {
		t.Cleanup(server.Close)
		return netip.MustParseAddrPort(server.Listener.Addr().String()).Port()
	}
	plain, secure := portOf(httptest.NewServer(mux)), portOf(httptest.NewTLSServer(mux))
	strict := httptest.NewUnstartedServer(mux)
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.StartTLS()
	for request, want := range map[discovery.Request]state.SiteAnswer{
		{Path: "/", Text: "a.test gitopsd-check"}: "200",
		{Path: "/", Text: "welcome"}:              state.AnswerWrongText,
		{Path: "/", TLSPort: plain}:               "200",
		{Path: "/loop"}:                           state.AnswerLoop,
		{Path: "/loop", StopsAtRedirect: true}:    "302",
		{Path: "/cookie"}:                         "200",
		{Path: "/login"}:                          "302",
		{Path: "/secure"}:                         "302",
		{Path: "/secure", TLSPort: secure}:        "500",
		{Path: "/secure", Scheme: "https"}:        "500",
		{Path: "/short"}:                          state.AnswerInvalid,
		{Path: "/drop"}:                           state.AnswerDropped,
		{Path: "/", TLSPort: portOf(strict)}:      state.AnswerCertificate,
		{Path: "/stall"}:                          state.AnswerStalled,
		{Path: "/missing"}:                        state.AnswerNoRoute,
	} {
		request.Host = "a.test"
		request.Port = plain
		if got := sendProbe(t.Context(), netip.MustParseAddr("127.0.0.1"), api.SiteProbe{Request: request}, nil, nil).Answer; got != want {
			t.Errorf("%+v: got %s, want %s", request, got, want)
		}
	}
}

func TestFetchAsClient(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "192.0.2.2" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer server.Close()
	at := netip.MustParseAddrPort(server.Listener.Addr().String())
	for _, c := range []struct {
		host string
		own  []string
		want state.SiteAnswer
	}{
		{"", []string{"192.0.2.1", "2001:db8::1", "192.0.2.2", "192.0.2.3"}, "200"},
		{"", []string{"192.0.2.1"}, "400"},
		{"a.test", []string{"192.0.2.2"}, "400"},
	} {
		request := discovery.Request{Host: c.host, Path: "/", Port: at.Port()}
		if got := sendProbe(t.Context(), at.Addr(), api.SiteProbe{Request: request}, c.own, nil).Answer; got != c.want {
			t.Errorf("host %q on %v: got %s, want %s", c.host, c.own, got, c.want)
		}
	}
}

func TestModes(t *testing.T) {
	var sessions atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.Cookies()) == 0 {
			sessions.Add(1)
		}
		if len(r.Cookies()) > maxCookies {
			t.Errorf("got %d cookies", len(r.Cookies()))
		}
		for i := range 2 * maxCookies {
			http.SetCookie(w, &http.Cookie{Name: fmt.Sprint("session", i), Value: "1"})
		}
	}))
	defer server.Close()
	at := netip.MustParseAddrPort(server.Listener.Addr().String())
	own := server.Certificate().DNSNames[0]
	for mode, want := range map[sites.Mode]int32{"": 3, sites.ModePoll: 2, sites.ModeHandshake: 0} {
		var jars cookieJars
		for _, host := range []string{own, "other.test", own} {
			probe := api.SiteProbe{Request: discovery.Request{Host: host, Path: "/", TLSPort: at.Port()}, Mode: mode}
			got := sendProbe(t.Context(), at.Addr(), probe, nil, &jars).Certificate
			if got == nil || got.MatchesHost != (host == own) || !got.NotAfter.Equal(server.Certificate().NotAfter) {
				t.Errorf("%+v: got the certificate %+v", probe, got)
			}
		}
		if got := sessions.Swap(0); got != want {
			t.Errorf("mode %q: got %d sessions, want %d", mode, got, want)
		}
	}
}

func TestEmptyConnectionFindsAHungServer(t *testing.T) {
	for _, isTLS := range []bool{false, true} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("got a request") }))
		t.Cleanup(server.Close)
		at := netip.MustParseAddrPort(server.Listener.Addr().String())
		probe := api.SiteProbe{Request: discovery.Request{Port: at.Port()}, Mode: sites.ModeConnect}
		start := server.Start
		if isTLS {
			probe.Request = discovery.Request{TLSPort: at.Port()}
			start = server.StartTLS
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		hung := sendProbe(ctx, at.Addr(), probe, nil, nil).Answer
		cancel()
		start()
		if serving := sendProbe(t.Context(), at.Addr(), probe, nil, nil).Answer; hung != state.AnswerTimeout || serving != state.AnswerIdle {
			t.Errorf("TLS %t: got %q while hung, and then %q", isTLS, hung, serving)
		}
	}
}
