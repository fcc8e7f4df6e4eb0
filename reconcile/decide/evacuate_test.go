package decide_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Whatever people say of nodes, services come to rest where they may run: no task is left on a node that drains, one is on a node that it does not match only where
// no other takes it, a global service is exactly on the nodes that are eligible, data stay where they are, and what is not there says why.
func TestServicesFollowNodes(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := world.New(t)
		w.Run(t, &datadriven.TestData{Cmd: "source", CmdArgs: []datadriven.CmdArg{{Key: "fleet"}, {Key: "yes"}}})
		join := func(i int) {
			w.Put(state.Put(fmt.Sprintf("n%d", i), 0, state.Node{Name: fmt.Sprintf("n%d", i), Block: fmt.Sprintf("10.%d.0.0/20", i), Platform: "linux/amd64", CPU: 4e9, Memory: 1 << 30}))
		}
		count := rapid.IntRange(1, 3).Draw(rt, "nodes")
		for i := range count {
			join(i)
		}
		order := rapid.SampledFrom([]string{"stop-first", "start-first"}).Draw(rt, "order")
		w.Run(t, &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{
			{Key: "c0"}, {Key: "constrain", Vals: []string{"web", "node.labels.a!=no"}}, {Key: "constrain", Vals: []string{"agent", "node.labels.b!=no"}},
		}, Input: "shop\n  web web:1 replicas=3 reserve=300MiB order=" + order + "\n  agent agent:1 global\n  db db:1 volume=data"})
		w.Settle(false)
		data := ""
		for range rapid.IntRange(1, 8).Draw(rt, "changes") {
			for range rapid.IntRange(1, 2).Draw(rt, "at once") {
				if count < 5 && rapid.IntRange(0, 5).Draw(rt, "joins") == 0 {
					join(count)
					count++
					continue
				}
				id := fmt.Sprintf("n%d", rapid.IntRange(0, count-1).Draw(rt, "node"))
				e, _ := w.View().Nodes.Get(id)
				n := e.Value
				n.Labels = maps.Clone(n.Labels)
				if n.Labels == nil {
					n.Labels = map[string]string{}
				}
				switch rapid.IntRange(0, 2).Draw(rt, "kind") {
				case 0:
					n.Availability = rapid.SampledFrom([]state.Availability{state.Active, state.Paused, state.Drained}).Draw(rt, "availability")
				case 1:
					n.Labels["a"] = rapid.SampledFrom([]string{"yes", "no"}).Draw(rt, "a")
				default:
					n.Labels["b"] = rapid.SampledFrom([]string{"yes", "no"}).Draw(rt, "b")
				}
				w.Put(state.Put(id, e.Version, n))
			}
			if rapid.Bool().Draw(rt, "settled") {
				w.Settle(false)
				follows(w, rt, &data)
			}
		}
	})
}

func follows(w *world.World, rt *rapid.T, data *string) {
	v := w.View()
	live := map[string][]string{} // nodes of each service's tasks
	for _, e := range v.Tasks.All() {
		if e.Value.Desired != state.DesiredStop {
			live[e.Value.Service] = append(live[e.Value.Service], e.Value.Node)
		}
	}
	refused := func(service string) bool {
		svc, _ := v.Services.Get("shop/" + service)
		return svc.Value.Reason.ID == catalog.TaskUnplaced
	}
	var eligible []string
	for id, e := range v.Nodes.All() {
		n := e.Value
		for _, service := range slices.Sorted(maps.Keys(live)) {
			if n.Availability == state.Drained && slices.Contains(live[service], id) {
				rt.Fatalf("%s drains and has a task of %s", id, service)
			}
		}
		if n.Availability == state.Active && n.Labels["a"] == "no" && slices.Contains(live["web"], id) && !refused("web") {
			rt.Fatalf("web is on %s, which it does not match, and says nothing", id)
		}
		if n.Availability == state.Active && n.Labels["b"] != "no" || n.Availability == state.Paused && slices.Contains(live["agent"], id) {
			eligible = append(eligible, id)
		}
	}
	if got := slices.Sorted(slices.Values(live["agent"])); !slices.Equal(got, eligible) {
		rt.Fatalf("agent is on %v, eligible are %v", got, eligible)
	}
	if len(live["web"]) != 3 && !refused("web") {
		rt.Fatalf("web has %d tasks of 3, and says nothing", len(live["web"]))
	}
	switch {
	case len(live["db"]) == 0 && !refused("db"), len(live["db"]) > 1:
		rt.Fatalf("db has tasks on %v", live["db"])
	case len(live["db"]) == 1 && *data == "":
		*data = live["db"][0]
	case len(live["db"]) == 1 && live["db"][0] != *data:
		rt.Fatalf("db is on %s, its data on %s", live["db"][0], *data)
	}
}
