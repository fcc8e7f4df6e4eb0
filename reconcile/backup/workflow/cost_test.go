package workflow_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A node lists the tasks of each of its volumes after every change.
func TestTasksOfAVolumeCostNothingPerStack(t *testing.T) {
	vol := state.Volume{Node: "n1", Kind: manifest.MountVolume, Name: "shop_db", Stack: "shop"}
	spec := manifest.Service{Containers: []manifest.Container{{Mounts: []manifest.Mount{{Kind: vol.Kind, Source: vol.Name}}}}}
	allocations := func(stacks int) float64 {
		changes := []state.Change{
			state.Set(volumes.Key(vol), vol), state.Set("db", state.Spec{Service: spec}),
			state.Set("shop/db.1.1", state.Task{ID: "shop/db.1.1", Stack: "shop", Node: "n1", Spec: "db"}),
			state.Set("other", state.Release{Services: map[string]string{"web": "web"}}),
		}
		for i := range stacks {
			name := fmt.Sprint("app", i)
			changes = append(changes, state.Set(name, state.Stack{Name: name, Wanted: state.Wanted{Release: "other"}}))
		}
		v := statetest.View(changes...)
		return testing.AllocsPerRun(3, func() {
			if got := (volumes.Group{vol}).Tasks(v); !slices.Equal(got, []string{"shop/db.1.1"}) {
				t.Errorf("the tasks are %v", got)
			}
		})
	}
	if small, large := allocations(30), allocations(300); large > 1.5*small {
		t.Errorf("%.0f allocations with 30 stacks, and %.0f with 300", small, large)
	}
}

// Each backup asks this of all stacks.
func TestNoRollbackIsPlannedForAStackWithoutUpdateBackups(t *testing.T) {
	allocations := func(deployments int) float64 {
		stack := state.Stack{Name: "shop", Applied: &state.Applied{}}
		var changes []state.Change
		for i := range deployments {
			version := fmt.Sprint(i)
			spec := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "shop:" + version}}}
			changes = append(changes, state.Set(version, state.Spec{Service: spec}),
				state.Set(version, state.Release{Services: map[string]string{"web": version}}))
			stack.History = append([]state.Outcome{stack.Outcome}, stack.History...)
			stack.Outcome = state.Outcome{Kind: state.Deployed, Release: version}
			stack.Applied.Release = version
		}
		v := statetest.View(append(changes, state.Set("shop", stack))...)
		return testing.AllocsPerRun(3, func() { workflow.NeededSnapshots(v) })
	}
	if short, long := allocations(2), allocations(state.KeepHistory); long > 1.5*short {
		t.Errorf("%.0f allocations with a short history, and %.0f with a long one", short, long)
	}
}
