package schedule_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBarredNodes(t *testing.T) {
	nodes := []schedule.Node{
		{Facts: manifest.Facts{ID: "a"}, Barred: map[string]bool{"shop": true, "none": true}},
		{Facts: manifest.Facts{ID: "b"}, Barred: map[string]bool{"blog": true, "none": true}},
	}
	board := schedule.NewBoard(nodes, schedule.Options{})
	spec := &manifest.Service{Containers: []manifest.Container{{}}}
	for _, c := range []struct {
		ask  schedule.Ask
		want string
	}{
		{schedule.Ask{Service: "free/web"}, "a"},
		{schedule.Ask{Service: "shop/web"}, "b"},
		{schedule.Ask{Service: "blog/web"}, "a"},
		{schedule.Ask{Service: "none/web"}, ""},
		{schedule.Ask{Service: "shop/db", Home: "a"}, ""},
		{schedule.Ask{Service: "shop/db", Home: "a", Stays: true}, "a"}, // it already runs there, with its data
		{schedule.Ask{Service: "shop/db"}, "b"},
	} {
		c.ask.Spec = spec
		if got := board.Place(c.ask); got.Node != c.want {
			t.Errorf("%+v: got %+v, want node %q", c.ask, got, c.want)
		}
	}
	terms := schedule.TermsOf(spec, nil).For("shop/agent")
	if terms.Eligible(&nodes[0]) || !terms.Eligible(&nodes[1]) || terms.Unfit(&nodes[0]) != "" {
		t.Error("a barred node must get no task of a global service, and displace no other task")
	}
}
