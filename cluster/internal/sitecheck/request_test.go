package sitecheck

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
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
	for request, want := range map[reconcile.SiteRequest]state.SiteAnswer{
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
		if got := fetch(t.Context(), netip.MustParseAddr("127.0.0.1"), request); got != want {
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
		request := reconcile.SiteRequest{Host: c.host, Path: "/", Port: at.Port()}
		if got := fetchAsClient(t.Context(), at.Addr(), request, c.own); got != c.want {
			t.Errorf("host %q on %v: got %s, want %s", c.host, c.own, got, c.want)
		}
	}
}
