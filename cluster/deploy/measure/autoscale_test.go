package measure

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The tasks that get no requests in a blue-green rollout are not measured: with them each task would seem to need twice the memory, and the service would grow to its most.
func TestScaledWithoutTasksAside(t *testing.T) {
	s := statetest.New()
	items := []state.Item{{state.Put("shop/web", 0, state.Service{Target: "v2", Stable: "v1", Aside: []string{"v2"}})}}
	for i, spec := range []string{"v1", "v2"} {
		id := state.TaskID("shop", "web", 1, i+1)
		items = append(items, state.Item{state.Put(id, 0, state.Task{ID: id, Stack: "shop", Service: "web", Slot: 1, Gen: i + 1, Spec: spec, Desired: state.DesiredRun}),
			state.Set(id, state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy})})
	}
	if _, err := s.Try(time.Now(), items); err != nil {
		t.Fatal(err)
	}
	if got := servingTasks(s.View(), "shop/web"); !slices.Equal(got, []string{"shop/web.1.1"}) {
		t.Errorf("measured are %v", got)
	}
}
