package worker

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Traefik sees a prepared successor as running, and would drop its router if it had no port.
func TestPreparedTaskReportsItsImagePorts(t *testing.T) {
	const id = "blog/app.1.2"
	for _, phase := range []state.Phase{state.PhaseCreated, state.PhaseWaiting} {
		w := &Worker{memory: map[string]*taskMemory{}, lastReports: map[string]state.Report{id: {Phase: phase}}}
		w.memoryOf(id).images["app"] = runtime.Image{Config: runtime.ImageConfig{Ports: []string{"80/tcp"}}}
		w.reportDockerFacts(&state.View{Format: state.RecordsFormat}, []converge.Assignment{{Task: state.Task{ID: id}}})
		if got := w.lastReports[id].Exposed["app"]; !slices.Equal(got, []string{"80/tcp"}) {
			t.Errorf("a task that is %s exposes %q", phase, got)
		}
	}
}
