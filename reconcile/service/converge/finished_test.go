package converge_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A new agent has no memory, and may word its reasons differently. It neither rewrites nor repeats a finished run.
func TestFinishedRunSurvivesAgentRestart(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	failed := func(attempt int, id string) state.Report {
		why := state.Reason{ID: id, Message: "as an earlier agent worded it"}
		return state.Report{Node: "n1", Phase: state.PhaseFailed, Attempt: attempt, Failures: attempt, Reason: why, Ended: why}
	}
	retries := func(limit int) manifest.RestartPolicy {
		return manifest.RestartPolicy{
			Condition: manifest.RestartOnFailure, MaxAttempts: limit,
			Delay: manifest.Duration(time.Second), Window: manifest.Duration(time.Hour),
		}
	}
	second := converge.Container{Phase: converge.Exited, ExitCode: 1, Attempt: 2, Failures: 1, Streak: 1}
	for name, test := range map[string]struct {
		restart     manifest.RestartPolicy
		container   converge.Container
		last        state.Report
		isRestarted bool
	}{
		"exited":          {container: second, last: failed(2, catalog.TaskExited)},
		"could not start": {container: converge.Container{Phase: converge.Created, Attempt: 1}, last: failed(1, "task.start")},
		"out of attempts": {restart: retries(1), container: second, last: failed(2, catalog.TaskAttempts)},
		"more attempts":   {restart: retries(2), container: second, last: failed(2, catalog.TaskAttempts), isRestarted: true},
	} {
		t.Run(name, func(t *testing.T) {
			const id = "shop/job.1.1"
			c := test.container
			c.ID, c.Task, c.Name, c.Exited = "c1", id, "job", now.Add(-time.Minute)
			out := converge.Next(converge.Input{
				Node: "n1", Now: now, Settled: true, Containers: []converge.Container{c},
				Memory: map[string]converge.Memory{id: {Images: map[string]string{"job": "sha256:1"}}},
				Assigned: []converge.Assignment{{
					Task: state.Task{ID: id, Desired: state.DesiredRun},
					Spec: manifest.Service{
						Name: "job", Mode: manifest.ReplicatedJob, Restart: test.restart, Containers: []manifest.Container{{Name: "job"}},
					},
					Last: test.last,
				}},
			})
			if got := len(out.Actions) > 0; got != test.isRestarted {
				t.Errorf("got the actions %+v, want a restart: %t", out.Actions, test.isRestarted)
			}
			if diff := cmp.Diff(test.last, out.Reports[id]); (diff != "") != test.isRestarted {
				t.Errorf("want a new report: %t; got the difference %q", test.isRestarted, diff)
			}
		})
	}
}
