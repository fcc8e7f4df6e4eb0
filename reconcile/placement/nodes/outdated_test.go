package nodes

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestNodeThatCannotReadTheLogStaysGone(t *testing.T) {
	s := statetest.New()
	now := plan.Now{Log: time.Unix(1000, 0)}
	old := state.Node{Name: "old", Format: 12, Incarnation: 1, Gone: &state.Gone{Incarnation: 1}}
	if _, err := s.Try(now.Log, []state.Item{{state.Set("n-old", old)}}); err != nil {
		t.Fatal(err)
	}
	for format, returns := range map[int]bool{0: false, 12: false, state.Format: true} {
		p, _ := Observe(s.View(), []Sighting{{Node: "n-old", Incarnation: 2, Presence: PresenceAlive, Format: format}}, now)
		if p.Empty() == returns {
			t.Errorf("an agent with format %d: %+v", format, p.Steps)
		}
	}
}
