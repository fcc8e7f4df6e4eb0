package decide_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Whatever is asked of priorities, preemption, rebalancing, packing and quotas, and whatever becomes of nodes: it comes to rest, deciding only what is due gives what
// deciding all gives, no node has more on it than it can hold, no stack more than its quota, and nothing with data moves.
func TestSchedulingComesToRest(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := world.New(t)
		w.Run(t, &datadriven.TestData{Cmd: "source", CmdArgs: []datadriven.CmdArg{{Key: "fleet"}, {Key: "yes"}}})
		nodes := 0
		join := func() {
			w.Put(state.Put(fmt.Sprintf("n%d", nodes), 0, state.Node{Name: fmt.Sprintf("n%d", nodes), Block: fmt.Sprintf("10.%d.0.0/20", nodes), Platform: rapid.SampledFrom([]string{"linux/amd64", "linux/amd64", "linux/arm64"}).Draw(rt, "platform"),
				CPU: 4e9, Memory: 1 << 30}))
			nodes++
		}
		for range rapid.IntRange(1, 3).Draw(rt, "nodes") {
			join()
		}
		quota := rapid.IntRange(2, 6).Draw(rt, "quota")
		reserve := map[string]int{}
		for _, name := range []string{"a", "b", "c", "d"} {
			reserve[name] = rapid.SampledFrom([]int{0, 150, 300, 600}).Draw(rt, "reserve "+name)
		}
		commit := func(id int) {
			var text strings.Builder
			d := &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: fmt.Sprintf("c%d", id)}, {Key: "quota", Vals: []string{"x", fmt.Sprintf("tasks:%d", quota)}}}}
			for _, name := range []string{"a", "b", "c", "d"} {
				if name == "a" || name == "c" {
					fmt.Fprintf(&text, "%s\n", map[string]string{"a": "x", "c": "y"}[name])
				}
				fmt.Fprintf(&text, "  %s %s:%d replicas=%d reserve=%dMiB order=%s parallelism=%d", name, name, rapid.IntRange(1, 2).Draw(rt, "version"), rapid.IntRange(0, 4).Draw(rt, "replicas"),
					reserve[name], rapid.SampledFrom([]string{"stop-first", "start-first"}).Draw(rt, "order"), rapid.IntRange(0, 2).Draw(rt, "parallelism"))
				if name == "d" {
					text.WriteString(" volume=data")
				}
				if port := rapid.IntRange(0, 3).Draw(rt, "port"); port < 2 && name != "d" {
					fmt.Fprintf(&text, " port=%d:80", 8000+port)
				}
				if name == "b" && rapid.Bool().Draw(rt, "depends") {
					text.WriteString(" after=a")
				}
				text.WriteString("\n")
				d.CmdArgs = append(d.CmdArgs, datadriven.CmdArg{Key: "priority", Vals: []string{name, fmt.Sprint(rapid.SampledFrom([]int{-5, 0, 0, 5, 10}).Draw(rt, "priority"))}})
				for _, key := range []string{"preempt", "rebalance", "pack"} {
					if rapid.IntRange(0, 2).Draw(rt, key) == 0 {
						d.CmdArgs = append(d.CmdArgs, datadriven.CmdArg{Key: key, Vals: []string{name}})
					}
				}
			}
			d.Input = text.String()
			w.Commit(d)
		}
		var decided uint64
		wakes := map[string]time.Time{}
		data := ""
		for id := range rapid.IntRange(1, 6).Draw(rt, "changes") {
			n := fmt.Sprintf("n%d", rapid.IntRange(0, nodes-1).Draw(rt, "node"))
			e, _ := w.View().Nodes.Get(n)
			switch kind := rapid.IntRange(0, 6).Draw(rt, "kind"); {
			case kind == 0 && nodes < 5:
				join()
			case kind == 1:
				e.Value.Availability = rapid.SampledFrom([]state.Availability{state.Active, state.Paused, state.Drained}).Draw(rt, "availability")
				w.Put(state.Put(n, e.Version, e.Value))
			case kind == 2 && e.Value.Gone == nil:
				e.Value.Gone = &state.Gone{Since: w.Now}
				w.Put(state.Put(n, e.Version, e.Value))
			case kind == 3:
				e.Value.Gone = nil
				w.Put(state.Put(n, e.Version, e.Value))
			case kind == 4 && len(w.From) > 0: // what images run on is found out
				w.Run(t, &datadriven.TestData{Cmd: "again", CmdArgs: []datadriven.CmdArg{{Key: "runs", Vals: []string{
					rapid.SampledFrom([]string{"a", "b", "c"}).Draw(rt, "service"), rapid.SampledFrom([]string{"linux/amd64", "linux/arm64"}).Draw(rt, "runs on")}}}})
			default:
				commit(id)
			}
			rounds := 400
			if rapid.Bool().Draw(rt, "goes on at once") {
				rounds = rapid.IntRange(0, 6).Draw(rt, "rounds")
			}
			if rest := decideInRounds(w, rt, rounds, &decided, wakes); !rest && rounds == 400 {
				rt.Fatal("it never comes to rest")
			} else if rest {
				fits(w, rt, quota, &data)
			}
		}
	})
}

// decideInRounds lets the leader decide what is due and nodes work, for so many rounds or until nothing happens any more, which it says.
func decideInRounds(w *world.World, rt *rapid.T, n int, decided *uint64, wakes map[string]time.Time) bool {
	for range n {
		v := w.View()
		w.Index.Advance(v)
		names := w.Index.Due(*decided, wakes, w.Now)
		p, full := w.Index.DecideStacks(names, w.Time()), decide.Decide(v, w.Time())
		full.Items = slices.DeleteFunc(full.Items, func(it state.Item) bool { // it may wait for another reason when what is due got a place, and is due then
			var svc state.Service
			stack, _, _ := strings.Cut(it[0].Key, "/")
			return len(it) == 1 && it[0].Table == "services" && !slices.Contains(names, stack) && json.Unmarshal(it[0].Object, &svc) == nil && svc.Reason.ID == catalog.TaskUnplaced
		})
		if manifest.Hash(p.Items) != manifest.Hash(full.Items) {
			rt.Fatalf("deciding %v gives\n%+v\ndeciding all gives\n%+v", names, p.Steps, full.Steps)
		}
		changed := map[string]bool{}
		for _, it := range p.Items {
			for _, ch := range it {
				if key := ch.Table + " " + ch.Key; changed[key] && ch.Table == "tasks" {
					rt.Fatalf("one plan changes %s twice: %+v", key, p.Steps)
				} else {
					changed[key] = true
				}
			}
		}
		*decided = v.Index
		for _, name := range names {
			delete(wakes, name)
		}
		for name, at := range p.Wakes {
			wakes[name] = at
		}
		w.Propose(p)
		if rapid.IntRange(0, 3).Draw(rt, "nodes are slow") > 0 && w.Nodes() || !p.Empty() {
			continue
		}
		if w.Nodes() {
			continue
		}
		var wake time.Time
		for _, at := range wakes {
			if wake.IsZero() || at.Before(wake) {
				wake = at
			}
		}
		if wake.IsZero() {
			return true
		}
		if wake.After(w.Now) {
			w.Now = wake
		}
	}
	return false
}

// fits checks what has to be true at rest.
func fits(w *world.World, rt *rapid.T, quota int, data *string) {
	v := w.View()
	used, tasks := map[string]manifest.Bytes{}, 0
	for _, e := range v.Tasks.All() {
		n, _ := v.Nodes.Get(e.Value.Node)
		if e.Value.Desired == state.DesiredStop || n.Value.Gone != nil {
			continue
		}
		spec, _ := v.Specs.Get(e.Value.Spec)
		used[e.Value.Node] += spec.Value.Service.Main().Resources.ReserveMemory
		if e.Value.Stack == "x" {
			tasks++
		}
		if e.Value.Service == "d" {
			if *data == "" {
				*data = e.Value.Node
			}
			if e.Value.Node != *data {
				rt.Fatalf("%s is on %s, its data on %s", e.Value.ID, e.Value.Node, *data)
			}
		}
	}
	for n, e := range v.Nodes.All() {
		if used[n] > e.Value.Memory {
			rt.Fatalf("%s has %s reserved of %s", n, used[n], e.Value.Memory)
		}
	}
	if tasks > quota {
		rt.Fatalf("x has %d tasks, its quota is %d", tasks, quota)
	}
}
