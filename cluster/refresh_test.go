package cluster

import (
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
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
	r.status("shop", status.Synced, "")
	for _, step := range []struct {
		image, digest string
		failure       api.Kind
		released      string // what the latest deployment names
	}{
		{"sha256:a 1000", "sha256:a", 0, ""},
		{"sha256:root", "sha256:a", api.Denied, ""},
		{"", "sha256:a", api.Conflict, ""},
		{"sha256:b 1000", "sha256:b", 0, "web:1@sha256:b"},
	} {
		registry.set("web:1", step.image)
		_, err := r.Operate(t.Context(), api.Operation{Kind: api.OpRefresh, ID: api.NewRequestID(), Stack: "shop"})
		if (err != nil || step.failure != 0) && api.KindOf(err) != step.failure {
			t.Errorf("%+v: %v", step, err)
		}
		released := r.View().Stacks.Ref("shop").Value.Outcome.Trigger.Digests
		if got := images.Refs(r.View(), "shop", "")[0].Digest; got != step.digest || released != step.released {
			t.Errorf("%+v: the digest is %s, and the deployment names %q", step, got, released)
		}
	}
}
