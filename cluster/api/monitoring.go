package api

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"net"
	"net/http"
	"strings"
)

// Monitoring configures the metrics listener.
type Monitoring struct {
	// Token, if set, is the bearer token that every request must carry.
	Token string
	// Discovery serves the paths below /sd/.
	Discovery http.Handler
}

// ServeMonitoring is like [Server.ServeMetrics], with authentication and service discovery.
func (s *Server) ServeMonitoring(ctx context.Context, l net.Listener, m Monitoring) error {
	mux := http.NewServeMux()
	for pattern, next := range map[string]http.Handler{"GET /metrics": s.metrics, "GET /sd/": m.Discovery} {
		if next == nil {
			continue
		}
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			w = &recorder{ResponseWriter: w, writeTimeout: s.writeTimeout}
			if !m.isAuthorized(r) {
				w.Header().Set("WWW-Authenticate", "Bearer")
				w.Header().Set("Connection", "close")
				http.Error(w, "missing or wrong bearer token; see --metrics-token-file", http.StatusUnauthorized)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
	return s.serve(ctx, l, func(net.Conn) Caller { return Caller{} }, mux)
}

func (m Monitoring) isAuthorized(r *http.Request) bool {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	got, want := sha256.Sum256([]byte(token)), sha256.Sum256([]byte(m.Token))
	return m.Token == "" || (strings.EqualFold(scheme, "Bearer") && subtle.ConstantTimeCompare(got[:], want[:]) == 1)
}
