package cluster

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestStoppedAgentsAreReportedUntilTheyAreGone(t *testing.T) {
	s, records := state.New(), map[string]state.Node{
		"stopped": {}, "gone": {Gone: &state.Gone{}}, "restarted": {Incarnation: 1}, "drained": {Availability: state.Drained},
	}
	seen := []nodes.Sighting{{Node: "stopped", Presence: nodes.PresenceAlive}}
	var item state.Item
	for name, node := range records {
		node.Name = name
		item = append(item, state.Set(name, node))
		seen = append(seen, nodes.Sighting{Node: name, Presence: nodes.PresenceLeft})
	}
	if _, err := s.Try(s.View().At, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	if got := stoppedAgents(s.View(), seen); len(got) != 1 || got[0].Node != "stopped" || got[0].ID != catalog.NodeAgentStopped {
		t.Errorf("got %+v", got)
	}
}
