package api

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestAWaitForDataEndsTheRolloutsBehindIt(t *testing.T) {
	why := state.Reason{ID: reconcile.ReasonImageMovedData, Cause: state.Cause{Service: "db"}}
	verdict := Verdict{Progress: Progress{End: EndStalled, Reason: why}}
	stack := reconcile.StackStatus{Services: []reconcile.ServiceStatus{
		{Name: "db", Step: state.StepUpdating},
		{Name: "web", Step: state.StepUpdating, DependsOn: []string{"db"}},
	}}
	for _, svc := range stack.Services {
		if end, got := verdict.OfService(stack, svc); end != EndStalled || got != why {
			t.Errorf("%s: got %q and %v", svc.Name, end, got)
		}
	}
}
