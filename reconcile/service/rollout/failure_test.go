package rollout

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reports are batched, so the leader may first see a failure when the task runs again.
func TestFailureKeepsItsCauseAfterRestart(t *testing.T) {
	task := Task{
		Task: state.Task{ID: "shop/web.1.2", Desired: state.DesiredRun}, Current: true,
		Report: state.Report{
			Phase: state.PhaseRunning, Attempt: 2, Failures: 1, ExitCode: 137,
			Ended: state.Reason{ID: "task.oom", Message: "ran out of memory"},
		},
	}
	out := Next(Input{Service: state.Service{Step: state.StepUpdating}, Slots: []Slot{{Number: 1, Tasks: []Task{task}}}})
	want := state.Reason{ID: "task.oom", Message: "shop/web.1.2: ran out of memory"}
	want.Cause = state.Cause{Task: task.ID, Summary: "out of memory"}
	if out.Service.Reason != want {
		t.Errorf("reason = %+v, want %+v", out.Service.Reason, want)
	}
}
