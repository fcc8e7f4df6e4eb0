package cluster

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestStoppedAgentsAreReportedUntilTheyAreGone(t *testing.T) {
	s, nodes := state.New(), map[string]state.Node{
		"stopped": {}, "gone": {Gone: &state.Gone{}}, "restarted": {Incarnation: 1}, "drained": {Availability: state.Drained},
	}
	seen := []reconcile.Sighting{{Node: "stopped", Presence: reconcile.PresenceAlive}}
	var item state.Item
	for name, node := range nodes {
		node.Name = name
		item = append(item, state.Set(name, node))
		seen = append(seen, reconcile.Sighting{Node: name, Presence: reconcile.PresenceLeft})
	}
	if _, err := s.Try(s.View().At, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	if got := stoppedAgents(s.View(), seen); len(got) != 1 || got[0].Node != "stopped" || got[0].ID != ReasonAgentStopped {
		t.Errorf("got %+v", got)
	}
}
