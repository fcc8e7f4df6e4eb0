package api

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestCrashLoopNamesItsDeployment(t *testing.T) {
	start := time.Unix(1e9, 0)
	for after, want := range map[time.Duration]bool{time.Minute: true, 24 * time.Hour: false} {
		why := state.Reason{ID: converge.ReasonCrashLoop, Message: "restarted 2 times"}
		task := reconcile.TaskStatus{
			Task: state.Task{
				ID: "shop/web.1.2", Stack: "shop", Service: "web", Made: start, Why: state.Reason{ID: rollout.ReasonUpdate},
			},
			Report: state.Report{
				Phase: state.PhaseRunning, Health: state.HealthHealthy, Failures: 2, Reason: why,
				Ended: state.Reason{ID: converge.ReasonExit},
			},
			Since: start.Add(after),
		}
		c := Concerns(Evidence{Stacks: []reconcile.StackStatus{{
			Name:    "shop",
			Outcome: state.Outcome{Kind: state.Deployed, Started: start, Ended: start.Add(time.Second)},
			Services: []reconcile.ServiceStatus{
				{Name: "web", Health: reconcile.Degraded, Desired: 1, Ready: 1, Reason: why, Tasks: []reconcile.TaskStatus{task}},
			},
		}}})[0]
		if got := strings.Contains(c.Next, "`gitopsctl rollback shop`") && c.Hint != ""; got != want {
			t.Errorf("crashes after %s: hint %q, next %q", after, c.Hint, c.Next)
		}
	}
}

func TestFailingRouteAdvisesOnItsSuspect(t *testing.T) {
	start := time.Unix(1e9, 0)
	stall := state.Reason{ID: reconcile.ReasonRouteErrors, Message: "a route began to fail"}.Advise("run `gitopsctl rollback api`")
	stall.Cause.Site = "shop.test"
	c := Concerns(Evidence{Stacks: []reconcile.StackStatus{
		{Name: "api", Outcome: state.Outcome{Kind: state.Stalled, Reason: stall, Started: start, Ended: start.Add(time.Minute)}},
		{
			Name:      "shop",
			Down:      state.Reason{ID: reconcile.ReasonRouteErrors, Message: "fails", Cause: state.Cause{Service: "web", Site: "shop.test"}},
			DownSince: start.Add(time.Second),
		},
	}})[0]
	if c.Subject != "shop/web" || c.Next != "run `gitopsctl rollback api`" {
		t.Errorf("got %+v", c)
	}
}
