package converge_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The event of a restart says why it was, and not why the one before it was.
func TestRestartSaysItsOwnReason(t *testing.T) {
	a := converge.Assignment{Spec: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web"}}}}
	a.ID, a.Desired = "shop/web.1.1", state.DesiredRun
	a.Last = state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 2, Images: map[string]string{"web": "d1"},
		Ended: state.Reason{ID: catalog.TaskExited, Message: "exited with code 137"}}
	lost := converge.Container{ID: "c", Task: a.ID, Name: "web", Attempt: 2, Phase: converge.Lost}
	changed := lost
	changed.Phase, changed.Digest = converge.Running, "d2"
	for want, have := range map[string][]converge.Container{catalog.TaskLost: {lost}, catalog.DriftMissing: nil, catalog.DriftImage: {changed}} {
		now := converge.Next(converge.Input{Settled: true, Assigned: []converge.Assignment{a}, Containers: have}).Reports[a.ID]
		now.Attempt = 3 // it was created
		events := converge.Events(a.Task, a.Last, now)
		if len(events) == 0 || events[0].Kind != converge.EventRestart || events[0].Reason.ID != want {
			t.Errorf("want a restart for %s, got %+v", want, events)
		}
	}
}

// A task that is told to stop while the container of its next attempt is made is not restarted.
func TestNoRestartOfWhatStops(t *testing.T) {
	task := state.Task{ID: "shop/web.1.1", Desired: state.DesiredStop}
	old := state.Report{Phase: state.PhaseWaiting, Attempt: 1, Ended: state.Reason{ID: catalog.TaskUnhealthy}}
	now := old
	now.Phase, now.Attempt = state.PhaseStopping, 2
	if events := converge.Events(task, old, now); len(events) != 0 {
		t.Errorf("%+v", events)
	}
}
