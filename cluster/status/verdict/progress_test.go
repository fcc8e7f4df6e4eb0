package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestAChangeInPlaceServesOnceItsNodeConfirmsIt(t *testing.T) {
	for name, report := range map[string]state.Report{
		"confirmed":     {Spec: "new"},
		"unconfirmed":   {Spec: "old"},
		"failed reload": {Spec: "new", Reason: state.Reason{ID: catalog.TaskReload}},
	} {
		report.Phase = state.PhaseRunning
		task := status.TaskStatus{Task: state.Task{Spec: "new", Desired: state.DesiredRun}, Report: report}
		got := servesTarget(&state.View{}, status.ServiceStatus{Tasks: []status.TaskStatus{task}})
		if got != (name == "confirmed") {
			t.Errorf("%s: serves = %v", name, got)
		}
	}
}
