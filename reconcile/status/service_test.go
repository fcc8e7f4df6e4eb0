package status

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRestartForHealthLeavesANote(t *testing.T) {
	spec := state.Spec{Service: manifest.Service{Name: "app", Containers: []manifest.Container{{Name: "app"}}}}
	for ended, want := range map[string]bool{catalog.TaskUnhealthy: true, catalog.TaskExited: false} {
		task := TaskStatus{Task: state.Task{Desired: state.DesiredRun}, Report: state.Report{Ended: state.Reason{ID: ended}}}
		b := statusBuilder{target: &spec.Service, st: ServiceStatus{Health: Healthy, Desired: 1, Tasks: []TaskStatus{task}}}
		if note := b.notice(&spec, state.Reason{}); strings.Contains(note.Next, "restartUnhealthy") != want {
			t.Errorf("after %s: got %q", ended, note.Message)
		}
	}
}
