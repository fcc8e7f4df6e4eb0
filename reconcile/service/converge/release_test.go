package converge_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestFinishedRunIsReleasedAfterItsNetwork(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	run := converge.Assignment{
		Task: state.Task{ID: "shop/job.1.1", Desired: state.DesiredRun, Ended: now},
		Spec: manifest.Service{Schedule: &manifest.Schedule{}},
		Last: state.Report{Phase: state.PhaseFailed, Attempt: 1, ExitCode: 3},
	}
	for _, isAttached := range []bool{true, false} {
		out := converge.Next(converge.Input{
			Assigned: []converge.Assignment{run}, Settled: true, Now: now,
			Memory: map[string]converge.Memory{run.ID: {Network: isAttached}},
		})
		report := out.Reports[run.ID]
		if report.Released == isAttached || report.ExitCode != 3 || (len(out.Actions) == 1) != isAttached {
			t.Errorf("attached %t: got %+v", isAttached, out)
		}
	}
}
