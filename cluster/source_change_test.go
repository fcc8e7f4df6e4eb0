package cluster

import (
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Pull requests and image updates use only a load that has ended under the current settings.
func TestSourceIsLoadedAgainAfterItsSettingsChangedBack(t *testing.T) {
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	began, goOn := make(chan struct{}), make(chan struct{})
	var loads atomic.Int32
	r.loads = func(admission.Source) {
		if r.head("fleet").id == "c2" && loads.Add(1) == 1 {
			close(began)
			<-goOn
		}
	}
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	set := func(path string) {
		spec := api.SourceSpec{Name: "fleet", URL: "/srv/fleet", Path: path, Yes: true}
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec}); err != nil {
			t.Error(err)
		}
	}
	accept := func(id string) {
		r.until(id+" is accepted", func(v *state.View) bool { return v.Sources.Ref("fleet").Value.Accepted.Commit == scenario.Commit(id) })
	}
	set("")
	accept("c1")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2"})
	<-began
	set("prod")
	set("")
	close(goOn)
	accept("c2")
	if loads.Load() < 2 {
		t.Error("the load from before the changes was accepted")
	}
}
