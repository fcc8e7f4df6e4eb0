package workflow

import (
	"slices"
	"strconv"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestFailedVersionsDoNotDisplaceTheLastGoodCheckpoint(t *testing.T) {
	var kept []state.Copy
	for i, step := range []struct {
		isInterim bool
		want      string
	}{{false, "0"}, {false, "01"}, {true, "12"}, {true, "13"}, {false, "14"}, {false, "45"}} {
		for _, old := range ObsoleteCheckpoints(slices.Clone(kept)) {
			kept = slices.DeleteFunc(kept, func(c state.Copy) bool { return c.ID == old.ID })
		}
		kept = append(kept, state.Copy{ID: strconv.Itoa(i), Path: "old", IsInterim: step.isInterim})
		got := ""
		for _, c := range kept {
			got += c.ID
		}
		if got != step.want {
			t.Errorf("after checkpoint %d, %s are kept; want %s", i, got, step.want)
		}
	}
}

func TestWhoGetsCheckpoints(t *testing.T) {
	for name, test := range map[string]struct {
		view state.View
		spec manifest.Service
		want bool
	}{
		"by default":    {view: state.View{Format: state.CopiesFormat}, want: true},
		"mixed cluster": {view: state.View{Format: state.CopiesFormat - 1}},
		"turned off":    {view: state.View{Format: state.CopiesFormat}, spec: manifest.Service{SkipsCheckpoints: true}},
	} {
		if got := hasCheckpoints(&test.view, &state.Stack{Source: "home"}, &test.spec); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
