package decide

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestIndexFollowsAllowedNodes(t *testing.T) {
	empty := statetest.New().View()
	fork, ix := state.Fork(empty), &Index{}
	only := func(node string) state.Change {
		return team.Published.Set("", team.Settings{Sources: map[string]team.Limits{"a": {Nodes: []string{node}}}})
	}
	for i, step := range []struct {
		change   state.Change
		isBarred bool
	}{
		{state.Set("id", state.Node{Name: "n1"}), false},
		{only("n2"), false},
		{state.Set("shop", state.Stack{Name: "shop", Source: "a#1"}), true},
		{only("n1"), false},
		{only("n3"), true},
		{state.Set("shop", state.Stack{Name: "shop", Source: "b"}), false},
	} {
		if _, err := fork.Try(empty.At, []state.Item{{step.change}}); err != nil {
			t.Fatal(err)
		}
		ix.Advance(fork.View())
		if got := ix.nodes.Get("id").Barred["shop"]; got != step.isBarred || nodes.IsNodeAllowed(fork.View(), "shop/web", "id") == got {
			t.Errorf("step %d: barred is %t", i, got)
		}
	}
}
