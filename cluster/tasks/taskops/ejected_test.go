package taskops

import (
	"context"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestEjectedStackStartsOnlyWithForce(t *testing.T) {
	leader := testLeader{state: state.New()}
	commit := func(_ context.Context, _ string, changes ...state.Change) (api.Result, error) {
		_, err := leader.state.Try(time.Time{}, []state.Item{changes})
		return api.Result{}, err
	}
	commit(t.Context(), "", state.Set("shop", state.Stack{Name: "shop"}), state.Set("shop/web", state.Service{}),
		state.Holds.Set(HoldName("shop"), state.Hold{IsEjected: true}))
	r := feature.Request{Operation: api.Operation{Stack: "shop"}, Leader: leader, Write: writeWith(commit)}
	if _, err := stop(t.Context(), r, struct{}{}); err != nil { // as a new adoption does
		t.Fatal(err)
	}
	for _, r.Service = range []string{"web", ""} {
		if _, err := startUnlessEjected(t.Context(), r, struct{}{}); api.KindOf(err) != api.Conflict {
			t.Errorf("starting service %q: %v", r.Service, err)
		}
	}
	r.Force = true
	if _, err := startUnlessEjected(t.Context(), r, struct{}{}); err != nil || leader.View().IsEjected("shop") {
		t.Errorf("the stack is still ejected after a forced start: %v", err)
	}
}
