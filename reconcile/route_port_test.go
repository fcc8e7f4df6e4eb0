package reconcile

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestDeployedRoutesKeepPort80(t *testing.T) {
	stackWith := func(all ...manifest.Route) manifest.Stack {
		return manifest.Stack{Name: "shop", Services: []manifest.Service{{Name: "web", Routes: all}}}
	}
	deployed, log := stackWith(manifest.Route{Host: "old.test", Port: 80}), statetest.New()
	entry, err := state.Encode(state.Command{At: time.Unix(1, 0), Format: state.Format, Items: []state.Item{{
		state.Set("shop", state.Stack{Name: "shop", Wanted: state.Wanted{Release: "r"}}),
		state.Set("r", state.Release{
			Stack: manifest.Stack{Name: "shop"}, Services: map[string]string{"web": manifest.Hash(&deployed.Services[0])},
		}),
		state.Set(manifest.Hash(&deployed.Services[0]), state.Spec{Service: deployed.Services[0]}),
	}}})
	if err == nil {
		_, err = log.Apply(1, 1, entry)
	}
	if err != nil {
		t.Fatal(err)
	}
	b := &manifest.Bundle{Stacks: []manifest.Stack{stackWith(
		manifest.Route{Host: "old.test", Port: 80, ImagePort: true}, manifest.Route{Host: "new.test", Port: 80, ImagePort: true})}}
	for _, format := range []int{state.RouteRulesFormat - 1, state.RouteRulesFormat} {
		got := accept.CarryOver(log.View(), b, format).Stacks[0].Services[0].Routes
		if got[0].ImagePort || got[1].ImagePort != (format == state.RouteRulesFormat) {
			t.Errorf("format %d: %+v", format, got)
		}
	}
	guarded := stackWith(manifest.Route{Host: "a.test", Access: []string{"staff"}})
	guarded.Services[0].Containers = []manifest.Container{{Name: "web"}}
	if _, key := compat.UnsupportedKey(&guarded, state.RouteRulesFormat-1); key == "" {
		t.Error("a cluster with an older node accepts a route with an access rule")
	}
}
