package api

import (
	"context"
	"net"
	"net/http"
)

// UILink signs a browser in to the web UI of the answering node with the caller's rights.
type UILink struct {
	URL Word `json:"url"` // works once, within two minutes
}

// CreateUILink is the route behind `gitopsctl ui`.
var CreateUILink = newEndpoint[struct{}, UILink]("POST /v1/ui/link", RoleViewer, stackScope,
	"Create a single-use sign-in link for the web UI")

// ServeFrontend serves a handler that authenticates users itself and calls the API through
// [Server.HandlerFor]. The connection limits and shutdown are those of [Server.Serve].
func (s *Server) ServeFrontend(ctx context.Context, l net.Listener, frontend http.Handler) error {
	mux := http.NewServeMux()
	mux.Handle("/", frontend)
	return s.serve(ctx, l, func(net.Conn) Caller { return Caller{} }, mux)
}

// HandlerFor returns the API as one authenticated user sees it. If the caller came from an access
// token, the handler stops working when that token is revoked or expires.
func (s *Server) HandlerFor(c Caller) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.access != "" {
			if err := s.checkToken(s.cfg.Backend.View(), c.access); err != nil {
				s.fail(&recorder{ResponseWriter: w, writeTimeout: s.writeTimeout}, r, err)
				return
			}
		}
		user := Caller{Name: c.Name, Role: c.Role, Stacks: c.Stacks, access: c.access, session: true}
		v := s.cfg.Backend.View()
		if e, isKnown := v.Access.Get(c.access); isKnown {
			user.granted = e.Value.Stacks
			user = user.at(v)
		}
		user.From, _, _ = net.SplitHostPort(r.RemoteAddr)
		s.mux.ServeHTTP(w, r.WithContext(withCaller(r.Context(), user)))
	})
}

// CanStartSession reports whether the caller may obtain a browser session. A session may not,
// because it could then renew itself forever.
func (c Caller) CanStartSession() bool { return c.Node == "" && !c.session }
