package cluster

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A network whose settings were changed while tasks are on it stays as it is. The plan says so, and what to do.
func TestPlanTellsOfKeptNetworks(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.status("shop", reconcile.Synced, "")
	plan := func(change func(*manifest.Network)) string {
		t.Helper()
		e, _ := r.View().Stacks.Get("shop")
		st, ok := reconcile.Rendered(r.View(), e.Value.Applied.Release)
		if !ok {
			t.Fatal("shop is not kept")
		}
		st.Networks = slices.Clone(st.Networks)
		change(&st.Networks[0])
		p, err := r.PlanBundle(t.Context(), &manifest.Bundle{Source: "fleet", Stacks: []manifest.Stack{st}})
		if err != nil {
			t.Fatal(err)
		}
		var out []string
		for _, problem := range p.Problems {
			if problem.Rule == "network-kept" && problem.Stack == "shop" {
				out = append(out, problem.Message)
			}
		}
		return strings.Join(out, "\n")
	}
	for want, change := range map[string]func(*manifest.Network){
		"keeps internal: false while tasks such as shop/web.1.1 are attached; scale": func(n *manifest.Network) { n.Internal = true },
		"keeps its default ipam subnet, its default ipam gateway while": func(n *manifest.Network) {
			n.Subnet, n.Gateway = "10.9.0.0/24", "10.9.0.9"
		},
	} {
		if got := plan(change); !strings.Contains(got, want) || !strings.Contains(got, "networks.default.name") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := plan(func(*manifest.Network) {}); got != "" {
		t.Errorf("nothing changed: %s", got)
	}
	if got := plan(func(n *manifest.Network) { n.Name, n.Internal = "other", true }); got != "" {
		t.Errorf("a new network: %s", got)
	}
}
