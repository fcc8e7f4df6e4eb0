package worker

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestEndOfALocalStopResumesNoOutdatedTask(t *testing.T) {
	specOf := func(image string, replicas int) state.Spec {
		return state.Spec{Service: manifest.Service{Name: "web", Replicas: replicas, Containers: []manifest.Container{{Name: "web", Image: image}}}}
	}
	for _, starter := range []string{"node", "server"} {
		t.Run(starter, func(t *testing.T) {
			log := statetest.New()
			put := func(changes ...state.Change) {
				if _, err := log.Try(time.Unix(1, 0), []state.Item{changes}); err != nil {
					t.Fatal(err)
				}
			}
			cfg := Config{Node: "n1", Cluster: "c", DataRoot: t.TempDir(), Log: &agedLog{}}
			task := state.Task{ID: "shop/web.1.1", Stack: "shop", Service: "web", Node: "n1", Spec: "old", Desired: state.DesiredRun}
			stop := state.LocalStop{Request: "1", Why: "stopped by root", IsEnded: starter == "node"}
			if err := writeMark(New(cfg).markPath(stopsDir, "shop/web"), manifest.Canonical(stop)); err != nil {
				t.Fatal(err)
			}
			stop.IsEnded = starter == "server"
			put(state.Set("old", specOf("web:1", 1)), state.Set("new", specOf("web:2", 1)), state.Set("scaled", specOf("web:1", 2)),
				state.Set(task.ID, task), state.LocalStops.OnNode("n1").Set("shop/web", stop))
			expect := func(target string, wantsStopped bool) {
				t.Helper()
				put(state.Set("shop/web", state.Service{Target: target}))
				w := New(cfg) // as after a restart of the agent
				w.loadStops()
				assigned := w.assignments(log.View())
				w.applyStops(log.View(), assigned)
				if isStopped := assigned[0].Gate.ID != ""; isStopped != wantsStopped {
					t.Errorf("with the target %s, the task stays stopped: %t", target, isStopped)
				}
				put(append(w.unreportedStops(log.View()), state.Set(task.ID, task))...)
				if record, exists := state.LocalStops.OnNode("n1").Get(log.View(), "shop/web"); exists && !record.Value.IsEnded {
					t.Error("the leader still sees a stop")
				}
			}
			expect("new", true)
			expect("new", true)
			expect("scaled", false)
			expect("new", false) // the stop is over, so this is an ordinary update
		})
	}
}
