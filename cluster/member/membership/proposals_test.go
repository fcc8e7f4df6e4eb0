package membership

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// What a worker proposes is of itself, its tasks and its data. It can't make itself a server, or free itself of what people said of it.
func TestOwnChange(t *testing.T) {
	s := state.New()
	was := state.Node{Name: "w", Role: state.RoleWorker, Block: "10.0.0.0/20", SealKey: "age1", Availability: state.Drained, Gone: &state.Gone{}}
	if _, err := s.Try(was.Booted, []state.Item{{state.Put("w", 0, was), state.Put("o", 0, state.Node{}), state.Put("s/a.1.1", 0, state.Task{Node: "w"}), state.Put("s/b.1.1", 0, state.Task{Node: "o"})}}); err != nil {
		t.Fatal(err)
	}
	with := func(change func(*state.Node)) state.Change {
		n := was
		change(&n)
		return state.Put("w", 1, n)
	}
	for name, c := range map[string]struct {
		change state.Change
		ok     bool
	}{
		"a report of its task":       {state.Set("s/a.1.1", state.Report{}), true},
		"one of another's task":      {state.Set("s/b.1.1", state.Report{}), false},
		"one of a task that is gone": {state.Delete[state.Report]("s/c.1.1", 0), true},
		"its volume":                 {state.Set("w/volume/x", state.Volume{}), true},
		"another's volume":           {state.Set("o/volume/x", state.Volume{}), false},
		"an event":                   {state.Set("1", state.Event{}), true},
		"an event of a person":       {state.Set("1", state.Event{Actor: "root"}), false},
		"its start":                  {with(func(n *state.Node) { n.Incarnation, n.Version, n.Port = 7, "2", "1.2.3.4:7440" }), true},
		"its role":                   {with(func(n *state.Node) { n.Role = state.RoleServer }), false},
		"its availability":           {with(func(n *state.Node) { n.Availability = "" }), false},
		"its labels":                 {with(func(n *state.Node) { n.Labels = map[string]string{"a": "b"} }), false},
		"its block":                  {with(func(n *state.Node) { n.Block = "10.0.0.0/8" }), false},
		"its key":                    {with(func(n *state.Node) { n.SealKey = "age2" }), false},
		"that it is back":            {with(func(n *state.Node) { n.Gone = nil }), false},
		"its end":                    {state.Delete[state.Node]("w", 1), false},
		"another node":               {state.Put("o", 1, state.Node{}), false},
		"a secret":                   {state.Set("s/k", state.Secret{}), false},
		"a task":                     {state.Set("s/a.1.1", state.Task{Node: "w"}), false},
		"a token":                    {state.Set("t", state.Token{}), false},
		"the cluster":                {state.Set("cluster", state.Cluster{}), false},
	} {
		if got := isOwnChange(s.View(), "w", c.change); got != c.ok {
			t.Errorf("%s: allowed is %t, want %t", name, got, c.ok)
		}
	}
}
