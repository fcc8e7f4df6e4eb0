package schedule_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyTheSolePossibleNodeIsOvercommitted(t *testing.T) {
	nodes := []schedule.Node{
		{Facts: manifest.Facts{ID: "a"}, CPU: 1, Memory: 1},
		{Facts: manifest.Facts{ID: "b"}, CPU: 1, Memory: 1, Availability: schedule.Gone},
	}
	board := schedule.NewBoard(nodes, schedule.Options{})
	spec := func(r manifest.Resources, constraints ...string) *manifest.Service {
		return &manifest.Service{Containers: []manifest.Container{{Resources: r}}, Placement: manifest.Placement{Constraints: constraints}}
	}
	large := manifest.Resources{ReserveCPU: 2, ReserveMemory: 2}
	pinned := spec(large, "node.id==a")
	for i, c := range []struct {
		ask  schedule.Ask
		want string
	}{
		{schedule.Ask{Spec: spec(large), MayOvercommit: true}, ""}, // the absent node counts
		{schedule.Ask{Spec: spec(large), MayOvercommit: true, Home: "a"}, "a"},
		{schedule.Ask{Spec: pinned, MayOvercommit: true}, "a"},
		{schedule.Ask{Spec: pinned}, ""},
		{schedule.Ask{Spec: spec(manifest.Resources{ReserveCPU: 2, Generic: map[string]int64{"gpu": 1}}), MayOvercommit: true, Home: "a"}, ""},
	} {
		c.ask.Service = "shop/web"
		if got := board.Place(c.ask); got.Node != c.want {
			t.Errorf("request %d: got %+v, want node %q", i, got, c.want)
		}
	}
}
