package converge_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestStepsRunOnce(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	const id = "shop/web.1.1"
	created, running := converge.Container{Phase: converge.Created}, converge.Container{Phase: converge.Running}
	lost, succeeded := converge.Container{Phase: converge.Lost}, converge.Container{Phase: converge.Exited}
	failed := converge.Container{Phase: converge.Exited, ExitCode: 1}
	for name, test := range map[string]struct {
		containers           []converge.Container // web, then its steps
		skips, wasPast, past bool
		want                 string
	}{
		"new task":            {want: "pulling create []"},
		"task of a rollback":  {skips: true, past: true, want: "pulling create []"},
		"first step":          {containers: []converge.Container{created, created, created}, want: "created start [a]"},
		"a step runs":         {containers: []converge.Container{created, running, created}, want: "waiting"},
		"second step":         {containers: []converge.Container{created, succeeded, created}, want: "created start [b]"},
		"all steps are done":  {containers: []converge.Container{created, succeeded, succeeded}, past: true, want: "created start [web]"},
		"a step fails":        {containers: []converge.Container{created, failed, created}, want: "failed"},
		"crash":               {containers: []converge.Container{failed, succeeded, succeeded}, past: true, want: "waiting create [web a b]"},
		"reboot":              {containers: []converge.Container{lost, lost, lost}, wasPast: true, past: true, want: "waiting create [web a b]"},
		"reboot during steps": {containers: []converge.Container{lost, lost, lost}, want: "waiting create [web a b]"},
		"report was lost":     {containers: []converge.Container{running}, past: true, want: "running"},
	} {
		in := converge.Input{
			Node: "n1", Now: now, Settled: true,
			Memory: map[string]converge.Memory{id: {Images: map[string]string{"web": "", "a": "", "b": ""}}},
			Assigned: []converge.Assignment{{
				Task: state.Task{ID: id, Desired: state.DesiredRun, SkipsPreStart: test.skips},
				Last: state.Report{PreStarted: test.wasPast},
				Spec: manifest.Service{Name: "web", Restart: manifest.RestartPolicy{Condition: manifest.RestartAny},
					Containers: []manifest.Container{
						{Name: "web"}, {Name: "a", InitContainer: true, PreStart: true}, {Name: "b", InitContainer: true, PreStart: true},
					}},
			}},
		}
		for i, c := range test.containers {
			c.Name = in.Assigned[0].Spec.Containers[i].Name
			c.ID, c.Task, c.Attempt, c.Init = c.Name, id, 1, i > 0
			in.Containers = append(in.Containers, c)
		}
		out := converge.Next(in)
		got := string(out.Reports[id].Phase)
		for _, a := range out.Actions {
			if got += fmt.Sprint(" ", a.Verb, " ", a.Containers); a.SkipsPreStart != test.past {
				t.Errorf("%s: the action skips the steps: %t", name, a.SkipsPreStart)
			}
		}
		if got != test.want || out.Reports[id].PreStarted != test.past {
			t.Errorf("%s: got %q, want %q; past its steps: %t", name, got, test.want, out.Reports[id].PreStarted)
		}
	}
}
