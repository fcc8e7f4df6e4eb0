// Package web serves the web UI: its embedded files, sign-in, and the API on behalf of a session.
//
// The package knows nothing about the cluster. A signed-in [User] is a handler for the public API,
// which does all authorization. The page's source is in ui, and `.ci/web --write` builds it into
// dist. That directory is committed, so building the daemon needs no Node.js.
package web

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

const (
	contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
		"font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'"
	maxSignInBody = 4 << 10
	ioTimeout     = 30 * time.Second
)

// User is an authenticated user.
type User struct {
	Name string
	API  http.Handler // serves /v1/ with the user's rights
}

// Config configures a [Server].
type Config struct {
	// URL is the origin under which browsers reach the UI. Requests for other hosts are refused.
	URL *url.URL
	// Authenticate resolves an access token. Its errors are shown to the user.
	Authenticate func(token string) (User, error)
	OIDC         *OIDC // nil disables single sign-on
	Logger       *slog.Logger
}

// Server is the HTTP handler of the UI. Sessions are kept in memory, so signing in needs no quorum.
type Server struct {
	cfg      Config
	handler  http.Handler
	sessions *sessionStore
	tickets  *sessionStore

	terminals atomic.Int32 // that are open
}

// New returns a server. It starts nothing.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, sessions: newSessionStore(sessionLifetime), tickets: newSessionStore(ticketLifetime)}
	pages := http.NewServeMux()
	pages.HandleFunc("GET /", serveAsset)
	pages.HandleFunc("GET /auth/methods", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, map[string]bool{"oidc": cfg.OIDC != nil})
	})
	pages.HandleFunc("POST /auth/session", s.signIn)
	pages.HandleFunc("DELETE /auth/session", s.signOut)
	pages.HandleFunc("GET /terminal", s.serveTerminal)
	if cfg.OIDC != nil {
		pages.HandleFunc("GET /auth/oidc", s.startOIDC)
		pages.HandleFunc("GET "+callbackPath, s.finishOIDC)
	}
	mux := http.NewServeMux()
	mux.Handle("/", pages)
	mux.HandleFunc("/v1/", s.serveAPI)
	s.handler = http.NewCrossOriginProtection().Handler(mux)
	return s
}

// ServeHTTP implements [http.Handler].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setDeadline(w, time.Now().Add(ioTimeout))
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if !s.isOwnHost(r.Host) {
		writeError(w, http.StatusMisdirectedRequest,
			"unknown host name; use the address from `gitopsctl ui`, or set --ui-url")
		return
	}
	s.handler.ServeHTTP(w, r)
}

// PublicURL returns the origin of the UI, or "" if it is a loopback address.
func (s *Server) PublicURL() string {
	if isLoopback(s.cfg.URL.Hostname()) {
		return ""
	}
	return s.cfg.URL.String()
}

// isOwnHost defeats DNS rebinding. It ignores the port, which an SSH tunnel may change.
func (s *Server) isOwnHost(hostPort string) bool {
	host, own := (&url.URL{Host: hostPort}).Hostname(), s.cfg.URL.Hostname()
	return strings.EqualFold(host, own) || (isLoopback(host) && isLoopback(own))
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && addr.IsLoopback())
}

// isSecureURL reports whether traffic to a URL is encrypted or stays on the machine.
func isSecureURL(u *url.URL) bool {
	return (u.Scheme == "https" && u.Hostname() != "") || (u.Scheme == "http" && isLoopback(u.Hostname()))
}

func setDeadline(w http.ResponseWriter, deadline time.Time) {
	rc := http.NewResponseController(w)
	_, _ = rc.SetReadDeadline(deadline), rc.SetWriteDeadline(deadline) // fails only on a closed connection
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // the client is gone
}

func writeError(w http.ResponseWriter, status int, message string) {
	writeJSON(w, status, map[string]string{"error": message})
}
