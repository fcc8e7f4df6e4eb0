package decide_test

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Of an exclusive slot at most one task has a lease, on a node that is not gone: the one that is told to run, or else the one that is stopping.
func TestLeases(t *testing.T) {
	s := statetest.New()
	put := func(index uint64, changes ...state.Change) {
		t.Helper()
		data, err := state.Encode(state.Command{At: time.Unix(0, 0), Items: []state.Item{changes}})
		if err != nil {
			t.Fatal(err)
		}
		if res, err := s.Apply(index, 1, data); err != nil || len(res.Refused) > 0 {
			t.Fatal(res, err)
		}
	}
	task := func(gen int, node, spec string, desired state.Desired) state.Change {
		id := state.TaskID("shop", "web", 1, gen)
		e, _ := s.View().Tasks.Get(id)
		return state.Put(id, e.Version, state.Task{ID: id, Stack: "shop", Service: "web", Slot: 1, Gen: gen, Node: node, Spec: spec, Desired: desired})
	}
	put(1, state.Put("n1", 0, state.Node{Name: "n1"}), state.Put("n2", 0, state.Node{Name: "n2"}),
		state.Put("x", 0, state.Spec{Service: manifest.Service{Name: "web", Exclusive: true}}), state.Put("y", 0, state.Spec{Service: manifest.Service{Name: "web"}}),
		task(1, "n1", "x", state.DesiredRun), task(2, "n2", "x", state.DesiredReady))
	check := func(what string, want ...string) {
		t.Helper()
		var got []string
		for _, node := range []string{"n1", "n2"} {
			for _, id := range lease.Leased(s.View(), node) {
				if lease.Leasable(s.View(), node, id) {
					got = append(got, node+" "+id)
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	check("one runs, one is made ready", "n1 shop/web.1.1")
	put(2, task(1, "n1", "x", state.DesiredStop))
	check("the old one is stopping", "n1 shop/web.1.1")
	put(3, task(2, "n2", "x", state.DesiredRun))
	check("the new one runs, the old one was given up", "n2 shop/web.1.2")
	put(4, task(1, "n1", "x", state.DesiredRun), task(2, "n2", "x", state.DesiredRun))
	check("both, as must never be", "n2 shop/web.1.2")
	put(5, task(1, "n1", "x", state.DesiredStop), state.Put("n2", 1, state.Node{Name: "n2", Gone: &state.Gone{}}))
	check("the node is gone")
	put(6, state.Put("n2", 5, state.Node{Name: "n2"}), state.Set("shop/web.1.2", state.Report{Node: "n2", Phase: state.PhaseGone}))
	check("it said that the task is gone")
	put(7, task(2, "n2", "y", state.DesiredRun), state.Set("shop/web.1.2", state.Report{Node: "n2", Phase: state.PhaseRunning}))
	check("it is not exclusive")
	if lease.Leasable(s.View(), "n1", "shop/web.1.9") || lease.Leasable(s.View(), "n9", "shop/web.1.2") {
		t.Error("a lease of a task or a node that is not there")
	}
}
