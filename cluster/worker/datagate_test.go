package worker

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestImageVolumeHasOneHolder(t *testing.T) {
	w, view := New(Config{}), statetest.New().View()
	assign := func() (assigned []converge.Assignment) {
		for gen, desired := range []state.Desired{state.DesiredStop, state.DesiredRun} {
			id := state.TaskID("shop", "db", 1, gen)
			assigned = append(assigned, converge.Assignment{
				Task: state.Task{ID: id, Stack: "shop", Service: "db", Slot: 1, Gen: gen, Desired: desired},
				Spec: manifest.Service{Name: "db", Containers: []manifest.Container{{Name: "db"}}},
			})
			w.memoryOf(id).images["db"] = runtime.Image{Digest: "d1", Config: runtime.ImageConfig{Volumes: []string{"/data", "/data/"}}}
		}
		return assigned
	}
	phases := map[converge.ContainerPhase]bool{converge.Running: true, converge.Paused: true, converge.Exited: false}
	for phase, wantGate := range phases {
		assigned := assign()
		w.containers = []converge.Container{{Task: assigned[0].ID, Phase: phase}}
		if w.gateOnData(view, assigned); (assigned[1].Gate.ID != "") != wantGate {
			t.Errorf("old task %s: gate %v", phase, assigned[1].Gate)
		}
	}
	for format, want := range map[int][]string{4: nil, 5: {"/data"}} {
		clear(w.lastReports)
		w.reportImageVolumes(&state.View{Format: format}, assign())
		if got := w.lastReports["shop/db.1.1"].Volumes["db"]; !slices.Equal(got, want) {
			t.Errorf("format %d: reported %q, want %q", format, got, want)
		}
	}
}
