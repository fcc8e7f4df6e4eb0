package api

import "testing"

func TestAnyResponseShowsThatTheAgentIsCurrent(t *testing.T) {
	c := serve(t, newFake())
	c.RefuseOutdatedAgent()
	if _, err := c.Version(t.Context()); err != nil || c.needsAgentCheck.Load() {
		t.Errorf("the agent is still to be checked: %v", err)
	}
}

func TestPingLeavesOutTheHashOfTheState(t *testing.T) {
	f := newFake()
	f.shop(t)
	c := serve(t, f)
	want, err := c.Version(t.Context())
	if err != nil || want.Hash != f.View().Hash() {
		t.Fatalf("the version is %+v, %v", want, err)
	}
	want.Hash = ""
	if got, err := c.Ping(t.Context()); err != nil || got != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}
