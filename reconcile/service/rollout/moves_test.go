package rollout

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestScaleDownKeepsAServingTaskBesideOneOnASilentNode(t *testing.T) {
	in := Input{Service: state.Service{Step: state.StepDone}}
	in.Target.Replicas = 1
	in.Target.Disruption = manifest.Disruption{MinAvailable: 1}
	for i, task := range []Task{
		{Report: state.Report{Health: state.HealthUnhealthy}},
		{Report: state.Report{Health: state.HealthUnknown}, IsUnheard: true},
		{Report: state.Report{Health: state.HealthHealthy}},
		{Report: state.Report{Health: state.HealthHealthy}},
	} {
		task.Current = true
		task.Desired = state.DesiredRun
		task.Report.Phase = state.PhaseRunning
		in.Slots = append(in.Slots, Slot{Number: i + 1, Extra: i > 0, Tasks: []Task{task}})
	}

	var stopped []int
	for _, move := range Next(in).Moves {
		if move.Verb == Stop {
			stopped = append(stopped, move.Slot)
		}
	}
	if !slices.Equal(stopped, []int{4}) {
		t.Errorf("stopped the slots %v, want only 4", stopped)
	}
}
