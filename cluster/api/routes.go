package api

import (
	"context"
	"fmt"
	"net/http"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Route adds an endpoint to a [Server]. The server authenticates and authorizes the caller before
// it calls Handler.
type Route struct {
	// Pattern is a method and a path in the syntax of [http.ServeMux].
	Pattern string
	// Role is the lowest role that may use the route. It is required.
	Role Role
	// Scoped admits callers that are limited to some stacks. The Reader shows them only those.
	Scoped bool
	// Handler writes the response, or returns an error that the server sends as an [Error].
	Handler func(http.ResponseWriter, *http.Request, Reader) error
}

type handler = func(http.ResponseWriter, *http.Request) error

// route is an endpoint with its access rule.
type route struct {
	pattern string
	least   Role
	scoped  bool
	handle  handler
}

// table lists every route of the server.
func (s *Server) table() []route {
	list := []route{
		{"GET /v1/version", RoleViewer, stackScope, get(s.version)},
		{"GET /v1/status", RoleViewer, stackScope, getBy(s, "stack", Reader.Status)},
		{"GET /v1/history", RoleViewer, stackScope, getBy(s, "stack", Reader.History)},
		{"GET /v1/volumes", RoleViewer, stackScope, getAll(s, Reader.Volumes)},
		{"GET /v1/nodes", RoleViewer, clusterScope, getAll(s, Reader.Nodes)},
		{"GET /v1/node", RoleViewer, clusterScope, getBy(s, "node", Reader.Node)},
		{"GET /v1/secrets", RoleViewer, clusterScope, getView(s, secretsOf)},
		{"GET /v1/registries", RoleViewer, clusterScope, getView(s, Registries)},
		{"GET /v1/tokens", RoleAdmin, clusterScope, getView(s, tokensOf)},
		{"GET /v1/access", RoleAdmin, clusterScope, getView(s, accessOf)},
		{"GET /v1/drift", RoleViewer, stackScope, getLive(s, "stack", Reader.Drift)},
		{"GET /v1/usage", RoleViewer, stackScope, getLive(s, "stack", Reader.Usage)},
		{"GET /v1/inspect", RoleViewer, stackScope, getLive(s, "task", Reader.Inspect)},
		{"GET /v1/events", RoleViewer, stackScope, s.events},
		{"GET /v1/changes", RoleViewer, stackScope, s.changes},
		{"GET /v1/progress", RoleViewer, stackScope, s.progress},
		{"GET /v1/logs", RoleViewer, stackScope, s.logs},
		{"GET /metrics", RoleViewer, clusterScope, func(w http.ResponseWriter, r *http.Request) error {
			s.metrics.ServeHTTP(w, r)
			return nil
		}},
		{"POST /v1/operations", RoleOperator, stackScope, post(s, maxBody, s.operate)}, // see also Action
		{"POST /v1/plan", RoleViewer, stackScope, post(s, maxBundle, s.planBundle)},
		{"POST /v1/plan/revision", RoleViewer, stackScope, post(s, maxBody, s.planRevision)},
		{"POST /v1/sources/test", RoleAdmin, clusterScope, post(s, maxBody, s.testSource)},
		{"POST /v1/exec", RoleOperator, stackScope, s.exec},
		{"POST /v1/backup", RoleAdmin, clusterScope, s.backup},
		{"/", RoleViewer, stackScope, s.unknown},
	}
	if s.cfg.Peers != nil {
		list = append(list, []route{
			{"POST /v1/node/propose", roleNode, clusterScope, s.propose},
			{"GET /v1/node/blob", roleNode, clusterScope, s.blob},
			{"POST /v1/node/keep", roleNode, clusterScope, post(s, maxBody, s.keep)},
			{"GET /v1/node/image", roleNode, clusterScope, s.image},
			{"GET /v1/node/content", roleNode, clusterScope, s.content},
			{"POST /v1/node/lease", roleNode, clusterScope, post(s, maxBody, s.lease)},
			{"POST /v1/node/measure", roleNode, clusterScope, post(s, maxBody, s.measure)},
		}...)
	}
	for _, rt := range s.cfg.Routes {
		if !rt.Role.may(RoleViewer) || rt.Handler == nil {
			panic(fmt.Sprintf("api: route %q needs a valid role and a handler", rt.Pattern))
		}
		list = append(list, route{rt.Pattern, rt.Role, rt.Scoped, func(w http.ResponseWriter, r *http.Request) error {
			return rt.Handler(w, r, s.readerFor(r))
		}})
	}
	return withFormatHeader(list)
}

func (s *Server) readerFor(r *http.Request) Reader {
	reader := NewReader(s.cfg.Backend, s.cfg.Live, CallerOf(r.Context()))
	reader.server = s
	return reader
}

// getView serves a cluster-wide list.
func getView[T any](s *Server, read func(*state.View) T) handler {
	return get(func(*http.Request) (any, error) { return read(s.cfg.Backend.View()), nil })
}

// getAll serves a Reader method without arguments.
func getAll[T any](s *Server, read func(Reader) (T, error)) handler {
	return get(func(r *http.Request) (any, error) { return read(s.readerFor(r)) })
}

// getBy serves a Reader method that takes one query parameter.
func getBy[T any](s *Server, param string, read func(Reader, string) (T, error)) handler {
	return get(func(r *http.Request) (any, error) { return read(s.readerFor(r), r.FormValue(param)) })
}

// getLive is getBy for a method that queries the nodes.
func getLive[T any](s *Server, param string, read func(Reader, context.Context, string) (T, error)) handler {
	return get(func(r *http.Request) (any, error) { return read(s.readerFor(r), r.Context(), r.FormValue(param)) })
}
