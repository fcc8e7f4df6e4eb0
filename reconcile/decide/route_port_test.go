package decide

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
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
	if got := accept.CarryOver(log.View(), b).Stacks[0].Services[0].Routes; got[0].ImagePort || !got[1].ImagePort {
		t.Errorf("got the routes %+v", got)
	}
}
