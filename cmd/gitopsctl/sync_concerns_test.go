package main

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestEachStepAfterARebootCountsAsStarting(t *testing.T) {
	lost := state.Reason{ID: catalog.TaskLost}
	unready := state.Reason{ID: catalog.TaskUnready}
	for name, test := range map[string]struct {
		report state.Report
		want   bool
	}{
		"unreported": {state.Report{Phase: state.PhaseWaiting, Reason: lost}, true},
		"created":    {state.Report{Phase: state.PhaseCreated, Ended: lost}, true},
		"ordered":    {state.Report{Phase: state.PhaseWaiting, Ended: lost, Reason: state.Reason{ID: catalog.TaskOrder}}, true},
		"starting":   {state.Report{Phase: state.PhaseRunning, Health: state.HealthStarting, Ended: lost}, true},
		"probed":     {state.Report{Phase: state.PhaseRunning, Health: state.HealthStarting, Ended: lost, Reason: unready}, true},
		"was ready":  {state.Report{Phase: state.PhaseRunning, Health: state.HealthUnready, Ended: lost, Reason: unready}, false},
		"no data":    {state.Report{Phase: state.PhaseWaiting, Ended: lost, Reason: state.Reason{ID: "data.missing"}}, false},
		"crashed":    {state.Report{Phase: state.PhaseWaiting, Ended: state.Reason{ID: catalog.TaskExited}}, false},
	} {
		task := status.TaskStatus{Report: test.report}
		task.ID = "db/store.1.1"
		task.Desired = state.DesiredRun
		service := status.ServiceStatus{Name: "store", Tasks: []status.TaskStatus{task}}
		st := api.Status{
			Stacks:   []status.StackStatus{{Name: "db", Services: []status.ServiceStatus{service}}},
			Verdicts: []api.Verdict{{Progress: api.Progress{Stack: "db"}, Failure: &api.Concern{Subject: "db/store", Task: task.ID}}},
		}
		if got := areFailuresStarting(st, []string{"db"}); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
