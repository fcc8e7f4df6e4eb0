package api

import "testing"

func TestAnyResponseShowsThatTheAgentIsCurrent(t *testing.T) {
	c := serve(t, newFake())
	c.RefuseOutdatedAgent()
	if _, err := c.Version(t.Context()); err != nil || c.needsAgentCheck.Load() {
		t.Errorf("the agent is still to be checked: %v", err)
	}
}
