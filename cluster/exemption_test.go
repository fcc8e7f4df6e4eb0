package cluster

import (
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestExemptionEndsWithTheOwner(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{
		"cache.rego":      rule("cache", `deny contains "No caches." if input.stack.name == "cache"`),
		"exemptions.yaml": {Data: []byte("exemptions: [{rule: custom/cache, stack: cache, reason: r, until: never}]")},
	})
	if err != nil {
		t.Fatal(err)
	}
	const cache, shop, data = "\ncache\n  c c:1 monitor=1ms", "shop\n  a a:1 monitor=1ms\n  b b:1 monitor=1ms", "data\n  d d:1 monitor=1ms"
	r := newRig(t)
	r.push("shop", revision{id: "c1", stacks: shop + cache})
	r.push("data", revision{id: "d1", stacks: data})
	s := setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "shop"}, {Name: "data"}}}
	r.start(s)
	r.status("cache", status.Synced, "")
	r.push("shop", revision{id: "c2", stacks: shop})
	isGone := func(v *state.View) bool { r.obey(v); return v.Stacks.Ref("cache") == nil }
	r.until("cache is removed", isGone)
	r.push("data", revision{id: "d2", stacks: data + cache})
	r.status("cache", status.Blocked, "was granted to source shop; one for this stack needs `source: data`")
	r.push("data", revision{id: "d3", stacks: data})
	r.until("cache is removed again", isGone)
	r.push("shop", revision{id: "c3", stacks: shop + cache})
	r.status("cache", status.Synced, "")
}
