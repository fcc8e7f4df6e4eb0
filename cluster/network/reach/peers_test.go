package reach

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOnlyLastingProbeFailuresCount(t *testing.T) {
	s := state.New()
	command, err := state.Encode(state.Command{Items: []state.Item{{
		state.Set("new", state.Node{Format: state.ReachabilityFormat}),
		state.Set("old", state.Node{Format: state.ReachabilityFormat - 1}),
		state.Set("gone", state.Node{Format: state.ReachabilityFormat, Gone: &state.Gone{}}),
	}}})
	if err == nil {
		_, err = s.Apply(1, 1, command)
	}
	if err != nil {
		t.Fatal(err)
	}
	all := []string{"gone", "new", "old", "removed"}
	failures, now := probeFailures{}, time.Now()
	for i, round := range []struct{ failed, want []string }{{all, nil}, {all, []string{"new"}}, {nil, nil}, {all, nil}} {
		now = now.Add(unreachableAfter)
		if got := failures.record(s.View(), round.failed, now); !slices.Equal(got, round.want) {
			t.Errorf("round %d: got %v, want %v", i, got, round.want)
		}
	}
}
