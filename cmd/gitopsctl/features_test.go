package main

import (
	"context"
	"net/http"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// cannedRoutes answers the routes of features with files of the script: /v1/builds with v1/builds.out.
func (d *daemon) cannedRoutes() (routes []api.Route) {
	serve := func(w http.ResponseWriter, r *http.Request, _ api.Reader) error {
		data, err := os.ReadFile(filepath.Join(d.dir, r.URL.Path+".out"))
		if isAlwaysRead := r.URL.Path == "/v1/values" || r.URL.Path == "/v1/routes/confirmation"; err != nil && isAlwaysRead {
			data = []byte("{}")
		} else if err != nil {
			return api.NotFoundf("route", r.URL.Path, nil)
		}
		_, err = w.Write(data)
		return err
	}
	for _, pattern := range []string{
		"GET /v1/images/scans", "GET /v1/policy/learned",
		"GET /v1/builds", "GET /v1/builds/log", "GET /v1/ingress", "GET /v1/notifications", "GET /v1/values",
		"POST /v1/ui/link", "GET /v1/images", "GET /v1/disk", "GET /v1/addresses", "GET /v1/hook",
		"GET /v1/standbys", "GET /v1/usage/sources", "GET /v1/routes/confirmation",
		"GET /v1/stores", "GET /v1/identity", "GET /v1/commits", "GET /v1/incidents",
	} {
		routes = append(routes, api.Route{Pattern: pattern, Role: api.RoleViewer, Scoped: true, Handler: serve})
	}
	return routes
}

// Operate saves the payload of an action as KIND.json, for the script to check.
func (d *daemon) Operate(ctx context.Context, op api.Operation) (api.Result, error) {
	if payload := op.Payload.RawMessage; len(payload) > 0 {
		if err := os.WriteFile(filepath.Join(d.dir, string(op.Kind)+".json"), payload, 0o600); err != nil {
			return api.Result{}, err
		}
	}
	return d.world.Operate(ctx, op)
}
