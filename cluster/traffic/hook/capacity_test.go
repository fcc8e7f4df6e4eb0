package hook

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCapacity(t *testing.T) {
	worker := state.Node{Role: state.RoleWorker}
	unplaced := state.Set("shop/web", state.Service{Target: "spec", Reason: state.Reason{ID: catalog.TaskUnplaced}})
	overQuota := state.Reason{ID: catalog.TaskUnplaced, Cause: state.Cause{Code: state.CauseQuota}}
	for name, c := range map[string]struct {
		min, max int
		change   state.Change
		want     string // wanted nodes, and the removable ones
	}{
		"idle":            {1, 5, state.Set("a", worker), "3 [a b]"},
		"lower bound":     {2, 5, state.Set("a", worker), "3 [a]"},
		"below the bound": {4, 5, state.Set("a", worker), "4 []"},
		"data":            {1, 5, state.Set("a/volume/v", state.Volume{Node: "a", Orphan: true}), "3 [b]"},
		"task":            {1, 5, state.Set("shop/web.1.1", state.Task{Node: "b", Spec: "spec"}), "3 [a]"},
		"unreachable":     {1, 5, state.Set("a", state.Node{Role: state.RoleWorker, Gone: &state.Gone{}}), "2 [b]"},
		"maintenance":     {1, 5, state.Set("a", state.Node{Role: state.RoleWorker, Availability: state.Drained}), "2 [b]"},
		"shortage":        {1, 5, unplaced, "4 []"},
		"quota":           {1, 5, state.Set("shop/web", state.Service{Target: "spec", Reason: overQuota}), "3 [a b]"},
		"upper bound":     {1, 3, unplaced, "3 []"},
	} {
		s, now := state.New(), time.Now()
		for _, change := range []state.Change{
			state.Set("server", state.Node{}), state.Set("a", worker), state.Set("b", worker),
			state.Set("spec", state.Spec{Service: manifest.Service{Name: "web"}}), c.change,
		} {
			data, err := state.Encode(state.Command{Format: state.Format, At: now, Items: []state.Item{{change}}})
			if err == nil {
				_, err = s.Apply(s.View().Index+1, 1, data)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		var w capacityWatch
		minute := manifest.Duration(time.Minute)
		bounds := api.HookSettings{MinNodes: c.min, MaxNodes: c.max, GrowAfter: minute, IdleAfter: minute}
		if early := w.observe(s.View(), bounds, now); len(early.Removable)+len(early.Unplaced) > 0 {
			t.Errorf("%s: without waiting, got %+v", name, early)
		}
		got := w.observe(s.View(), bounds, now.Add(time.Minute))
		var removable []string
		for _, node := range got.Removable {
			removable = append(removable, node.ID)
		}
		if text := fmt.Sprint(got.WantedNodes, removable); text != c.want {
			t.Errorf("%s: got %s; want %s", name, text, c.want)
		}
	}
}
