package api

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A machine that was set up anew has the name that it had. Who says that it is gone means the node that it was.
func TestTwoNodesOfOneName(t *testing.T) {
	s := statetest.New()
	if _, err := s.Try(s.View().At, []state.Item{{
		state.Put("n1", 0, state.Node{Name: "alpha", Incarnation: 1}), state.Put("n2", 0, state.Node{Name: "alpha", Incarnation: 4, Gone: &state.Gone{Held: true}}),
	}}); err != nil {
		t.Fatal(err)
	}
	if id, err := FindGone(s.View(), "alpha"); id != "n2" || err != nil {
		t.Errorf("the one that is gone is %q, %v", id, err)
	}
	if _, err := FindNode(s.View(), "alpha"); err == nil || !strings.Contains(err.Error(), "n1 (alive), n2 (held)") {
		t.Errorf("any of them: %v", err)
	}
}
