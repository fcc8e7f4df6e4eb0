package verdict

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// stackWithTask has a service that wants one task, and a task with the report.
func stackWithTask(health reconcile.Health, ready int, desired state.Desired, report state.Report) reconcile.StackStatus {
	task := reconcile.TaskStatus{Task: state.Task{ID: "shop/web.1.1", Desired: desired}, NodeName: "alpha", Report: report}
	svc := reconcile.ServiceStatus{Name: "web", Health: health, Desired: 1, Ready: ready, Tasks: []reconcile.TaskStatus{task}}
	return reconcile.StackStatus{Name: "shop", Ready: true, Services: []reconcile.ServiceStatus{svc}}
}

func TestProcessThatSurvivesSIGKILL(t *testing.T) {
	why := state.Reason{ID: "task.stop", Message: "survived", Cause: state.Cause{Code: state.CauseSurvivedKill}}
	report := state.Report{Phase: state.PhaseStopping, Reason: why}
	for name, c := range map[string]struct {
		health reconcile.Health
		ready  int
		want   Severity
	}{
		"in an update":         {reconcile.Progressing, 0, SeverityCritical},
		"beside its successor": {reconcile.Healthy, 1, SeverityError},
		"stopped on request":   {reconcile.Suspended, 0, SeverityError},
	} {
		got := onlyCause(t, stackWithTask(c.health, c.ready, state.DesiredStop, report))
		if got.Severity != c.want || got.Reason != why.ID || got.Message != "shop/web.1.1 on alpha: survived" {
			t.Errorf("%s: got %+v", name, got)
		}
	}
	report.Reason.Cause.Code = ""
	stack := stackWithTask(reconcile.Progressing, 0, state.DesiredStop, report)
	if got := Concerns(Evidence{Stacks: []reconcile.StackStatus{stack}}); len(got) > 0 {
		t.Errorf("a stop that is only retried gave %+v", got)
	}
}

func TestWarningOfARunningTask(t *testing.T) {
	report := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Warning: state.Reason{ID: "task.hook", Message: "failed"}}
	got := onlyCause(t, stackWithTask(reconcile.Healthy, 1, state.DesiredRun, report))
	if got.Severity != SeverityWarning || got.Reason != "task.hook" || got.Subject != "shop/web" {
		t.Errorf("got %+v", got)
	}
}

func TestCrashLoopSaysWhenTheNextAttemptIs(t *testing.T) {
	exit := state.Reason{ID: converge.ReasonExit, Message: "exited with code 1"}
	report := state.Report{Phase: state.PhaseWaiting, Attempt: 7, Failures: 7, Retry: true, Reason: exit, Ended: exit, RestartUnix: 3723}
	got := onlyCause(t, stackWithTask(reconcile.Degraded, 0, state.DesiredRun, report))
	if !strings.HasSuffix(got.Cause, "(6 restarts; next attempt at 01:02:03 UTC)") {
		t.Errorf("got %+v", got)
	}
}
