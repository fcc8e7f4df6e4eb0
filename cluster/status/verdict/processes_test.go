package verdict

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// stackWithTask has a service that wants one task, and a task with the report.
func stackWithTask(health status.Health, ready int, desired state.Desired, report state.Report) status.StackStatus {
	task := status.TaskStatus{Task: state.Task{ID: "shop/web.1.1", Desired: desired}, NodeName: "alpha", Report: report}
	svc := status.ServiceStatus{Name: "web", Health: health, Desired: 1, Ready: ready, Tasks: []status.TaskStatus{task}}
	return status.StackStatus{Name: "shop", Ready: true, Services: []status.ServiceStatus{svc}}
}

func TestProcessThatSurvivesSIGKILL(t *testing.T) {
	why := state.Reason{ID: "task.stop", Message: "survived", Cause: state.Cause{Code: state.CauseSurvivedKill}}
	report := state.Report{Phase: state.PhaseStopping, Reason: why}
	for name, c := range map[string]struct {
		health status.Health
		ready  int
		want   Severity
	}{
		"in an update":         {status.Progressing, 0, SeverityCritical},
		"beside its successor": {status.Healthy, 1, SeverityError},
		"stopped on request":   {status.Suspended, 0, SeverityError},
	} {
		got := onlyCause(t, stackWithTask(c.health, c.ready, state.DesiredStop, report))
		if got.Severity != c.want || got.Reason != why.ID || got.Message != "shop/web.1.1 on alpha: survived" {
			t.Errorf("%s: got %+v", name, got)
		}
	}
	report.Reason.Cause.Code = ""
	stack := stackWithTask(status.Progressing, 0, state.DesiredStop, report)
	if got := Concerns(Evidence{Stacks: []status.StackStatus{stack}}); len(got) > 0 {
		t.Errorf("a stop that is only retried gave %+v", got)
	}
}

func TestWarningOfARunningTask(t *testing.T) {
	report := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Warning: state.Reason{ID: "task.hook", Message: "failed"}}
	got := onlyCause(t, stackWithTask(status.Healthy, 1, state.DesiredRun, report))
	if got.Severity != SeverityWarning || got.Reason != "task.hook" || got.Subject != "shop/web" {
		t.Errorf("got %+v", got)
	}
}

func TestCrashLoopSaysWhenTheNextAttemptIs(t *testing.T) {
	exit := state.Reason{ID: catalog.TaskExited, Message: "exited with code 1"}
	report := state.Report{Phase: state.PhaseWaiting, Attempt: 7, Failures: 7, Retry: true, Reason: exit, Ended: exit, RestartUnix: 3723}
	got := onlyCause(t, stackWithTask(status.Degraded, 0, state.DesiredRun, report))
	if !strings.HasSuffix(got.Cause, "(6 restarts; next attempt at 01:02:03 UTC)") {
		t.Errorf("got %+v", got)
	}
}
