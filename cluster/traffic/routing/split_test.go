package routing

import (
	"fmt"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRoutesAtAKubernetesService(t *testing.T) {
	w := newWorld(t, withRoutes())
	for stack, addr := range map[string]string{"shop": "10.209.0.2", "preview": "10.209.0.3"} {
		w.set(state.Set(stack, state.Stack{Name: stack, ClusterIPs: []state.ClusterIP{{Name: "api", Network: stack, Addr: addr}}}))
	}
	deploy := func(stack, name, path string, want ...string) {
		t.Helper()
		spec := withRoutes(manifest.Route{Internal: true, Frontend: "api", FrontendPort: 80, Port: 8000, Path: path})
		spec.Name = name
		spec.Networks = []manifest.Attachment{{Network: stack}}
		key := state.ServiceKey(stack, name)
		w.set(state.Set(key, state.Spec{Service: spec}), state.Set(key, state.Service{Target: key}))
		var got []string
		for _, r := range newLayout(w.View(), "n1", endpoints.Observer{}, w.issuer.index.Services(w.View())).table.Routes {
			for _, addr := range r.VIPs {
				got = append(got, fmt.Sprintf("%s:%d%s %s", addr, r.Port, r.Path, r.Service))
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	const preview = "10.209.0.3:80 preview/v1"
	deploy("preview", "v1", "", preview)
	deploy("shop", "v2", "/new", preview) // other paths would get 404
	deploy("shop", "v1", "", preview, "10.209.0.2:80 shop/v1", "10.209.0.2:80/new shop/v2")
}
