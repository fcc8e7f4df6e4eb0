package workflow_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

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
		if got := checkpoint.HasCheckpoints(&test.view, &state.Stack{Source: "home"}, &test.spec); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
