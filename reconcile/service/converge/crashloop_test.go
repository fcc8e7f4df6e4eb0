package converge_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestCrashLoopRecoversOnlyWhenItEnds(t *testing.T) {
	down := state.Report{Phase: state.PhaseCreated, Attempt: 3}
	stable := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 3}
	looping := stable
	looping.Reason.ID = catalog.TaskCrashLoop
	if events := converge.Events(state.Task{}, down, looping); len(events) > 0 {
		t.Errorf("a start between two crashes: %+v", events)
	}
	if events := converge.Events(state.Task{}, looping, stable); len(events) != 1 || events[0].Kind != converge.EventRecovered {
		t.Errorf("the end of the loop: %+v", events)
	}
}

func TestOnlyHealthyRunsProlongACrashLoop(t *testing.T) {
	start := time.Unix(1000, 0)
	for health, counts := range map[state.Health]bool{state.HealthStarting: false, state.HealthHealthy: true, state.HealthUnknown: true} {
		m := converge.Memory{Health: health}
		m.NoteExit(converge.Container{Started: start, Exited: start.Add(time.Minute)})
		if (m.Lasted == time.Minute) != counts {
			t.Errorf("a run that ended as %q lasted %s", health, m.Lasted)
		}
	}
}
