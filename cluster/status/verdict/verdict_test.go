package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestAWaitForDataEndsTheRolloutsBehindIt(t *testing.T) {
	why := state.Reason{ID: catalog.DataImageMoved, Cause: state.Cause{Service: "db"}}
	verdict := Verdict{Progress: Progress{End: EndStalled, Reason: why}}
	stack := status.StackStatus{Services: []status.ServiceStatus{
		{Name: "db", Step: state.StepUpdating},
		{Name: "web", Step: state.StepUpdating, DependsOn: []string{"db"}},
	}}
	for _, svc := range stack.Services {
		if end, got := verdict.OfService(stack, svc); end != EndStalled || got != why {
			t.Errorf("%s: got %q and %v", svc.Name, end, got)
		}
	}
}

func TestAServiceThatLeftGitFailsNoRollout(t *testing.T) {
	pruned := state.Reason{ID: catalog.ReasonPrune}
	stack := status.StackStatus{Services: []status.ServiceStatus{
		{Name: "web", Step: state.StepDone},
		{Name: "paused", Step: state.StepPaused, Reason: pruned},
		{Name: "reverted", Step: state.StepDone, Reason: pruned, Bad: manifest.Revision{Commit: "c1"}},
	}}
	for _, want := range []Ending{EndDeployed, EndStalled} {
		for _, svc := range stack.Services {
			if got, _ := (Verdict{Progress: Progress{End: want}}).OfService(stack, svc); got != want {
				t.Errorf("%s: got %q, want %q", svc.Name, got, want)
			}
		}
	}
}
