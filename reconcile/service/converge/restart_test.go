package converge

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var exitTime = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// afterExit plans a Compose task whose containers have the given state.
func afterExit(mem Memory, containers ...Container) (Output, state.Report) {
	a := Assignment{Task: state.Task{ID: "shop/web.1.1", Desired: state.DesiredRun, Images: map[string]string{}}}
	a.Spec.Name = "web"
	for i, c := range containers {
		containers[i].ID = c.Name
		containers[i].Task = a.ID
		a.Spec.Containers = append(a.Spec.Containers, manifest.Container{Name: c.Name})
		a.Images[c.Name] = ""
	}
	manifest.Resolve(&a.Spec)
	out := Next(Input{Assigned: []Assignment{a}, Containers: containers, Memory: map[string]Memory{a.ID: mem}, Settled: true, Now: exitTime})
	return out, out.Reports[a.ID]
}

func crashed(name string, ran time.Duration) Container {
	return Container{Name: name, Attempt: 20, Streak: 19, Phase: Exited, ExitCode: 1, Started: exitTime.Add(-ran), Exited: exitTime}
}

func TestReportHasTheNextAttempt(t *testing.T) {
	if _, rep := afterExit(Memory{}, crashed("web", time.Second)); rep.RestartUnix != exitTime.Add(time.Minute).Unix() {
		t.Errorf("got %+v", rep)
	}
	if out, rep := afterExit(Memory{}, crashed("web", usefulRun)); rep.RestartUnix != 0 || len(out.Actions) != 1 {
		t.Errorf("after a useful run and a restart of the agent: %+v", out)
	}
}

func TestExitNamesTheHookThatCausedIt(t *testing.T) {
	mem := Memory{Trouble: &Trouble{Reason: state.Reason{ID: catalog.TaskHook, Message: "post_start hook 1 exited with 5"}}}
	if _, rep := afterExit(mem, crashed("web", time.Second)); rep.Ended.Message != "was killed, because its post_start hook 1 exited with 5" {
		t.Errorf("got %+v", rep.Ended)
	}
}

func TestJoinedServiceHasDockersDelays(t *testing.T) {
	main := Container{Name: "web", Attempt: 20, Phase: Running, Started: exitTime.Add(-time.Hour)}
	mem := Memory{Health: state.HealthHealthy, Renewed: map[string]Renewal{"side": {shortRuns: 19}}}
	side := crashed("side", time.Second)
	side.Renewals = 19
	if out, _ := afterExit(mem, main, side); !out.Wake.Equal(exitTime.Add(time.Minute)) {
		t.Errorf("after a short run: %+v", out)
	}
	side.Started = exitTime.Add(-usefulRun)
	out, _ := afterExit(mem, main, side)
	if len(out.Actions) != 1 || out.Actions[0].Renewals != 20 || out.Actions[0].Renewal.shortRuns != 0 {
		t.Errorf("after a useful run: %+v", out)
	}
}
