package selfcheck

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestEachLowDiskHasItsOwnNotice(t *testing.T) {
	log := &testLog{state: statetest.New()}
	if _, err := log.Propose(t.Context(), state.Command{Items: []state.Item{{state.Set("n1", state.Node{Name: "alpha"})}}}); err != nil {
		t.Fatal(err)
	}
	checks := []check{{reason: catalog.NodeDiskLow, isCertain: true, run: func(context.Context) error { return errors.New("system") }}}
	low := map[string]error{"/mnt/a": errors.New("a"), "/mnt/b:c": errors.New("b")}
	self := &checker{State: log, node: "n1", checks: checks, lowDisks: func() map[string]error { return low }}
	peer := &checker{State: log, node: "n2", checks: checks}
	expect := func(want ...string) {
		t.Helper()
		self.store(t.Context(), self.runChecks(t.Context()))
		var got []string
		for _, n := range peer.notices(log.View()) {
			got = append(got, n.ID+" "+n.Occurrence)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expect("node.disk-low ", "node.disk-low %2Fmnt%2Fa", "node.disk-low %2Fmnt%2Fb:c")
	delete(low, "/mnt/a")
	expect("node.disk-low ", "node.disk-low %2Fmnt%2Fb:c")
}
