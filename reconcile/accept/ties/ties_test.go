package ties

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A release with a gate of its own is applied without its source, so a later commit that waits does not hold it.
func TestWaitingSourceHoldsOnlyReleasesWithoutAGate(t *testing.T) {
	for name, c := range map[string]struct {
		settings manifest.Stack
		want     standing
	}{
		"no gate":  {manifest.Stack{}, held},
		"approval": {manifest.Stack{Approval: true}, arriving},
		"a node":   {manifest.Stack{Node: "nas"}, arriving},
	} {
		s := state.New()
		source := state.Source{Waiting: []state.Reason{{ID: catalog.SourceRewind}}}
		stack := state.Stack{Name: "shop", Source: "main", Wanted: state.Wanted{Decision: state.DecisionAccepted, Release: "new"}}
		item := state.Item{state.Put("main", 0, source), state.Put("new", 0, state.Release{Stack: c.settings}), state.Put("shop", 0, stack)}
		if _, err := s.Try(time.Time{}, []state.Item{item}); err != nil {
			t.Fatal(err)
		}
		if got := (&Checker{View: s.View()}).standingOf("shop"); got != c.want {
			t.Errorf("%s: the standing is %d, want %d", name, got, c.want)
		}
	}
}
