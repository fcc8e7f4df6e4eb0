package cluster

import (
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestRefreshFollowsMovedTagIfPolicyAllows(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{"r.rego": noRoot})
	if err != nil {
		t.Fatal(err)
	}
	registry := &registries{images: map[string]string{"web:1": "sha256:a 1000"}}
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.start(setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}, far: registry})
	r.status("shop", reconcile.Synced, "")
	for _, step := range []struct {
		image, digest string
		failure       api.Kind
		restarts      uint64
	}{
		{"sha256:a 1000", "sha256:a", 0, 0},
		{"sha256:root", "sha256:a", api.Denied, 0},
		{"", "sha256:a", api.Conflict, 0},
		{"sha256:b 1000", "sha256:b", 0, 1},
	} {
		registry.set("web:1", step.image)
		_, err := r.Operate(t.Context(), api.Operation{Kind: api.OpRefresh, ID: api.NewRequestID(), Stack: "shop"})
		if (err != nil || step.failure != 0) && api.KindOf(err) != step.failure {
			t.Errorf("%+v: %v", step, err)
		}
		svc, _ := r.View().Services.Get("shop/web")
		if got := reconcile.ImageRefs(r.View(), "shop", "")[0].Digest; got != step.digest ||
			svc.Value.Restart != step.restarts {
			t.Errorf("%+v: pinned %s after %d restarts", step, got, svc.Value.Restart)
		}
	}
}
