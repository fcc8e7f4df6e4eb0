package schedule_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
)

// Where room is made, those that leave are enough and none of them is too many; where none is, no node would take the task if all left that may.
func TestEvictMakesNoMoreRoomThanItTakes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := drawNodes(t)
		if len(nodes) == 0 {
			return
		}
		var tasks []schedule.Evictable
		for i := range rapid.IntRange(0, 12).Draw(t, "tasks") {
			e := schedule.Evictable{Service: fmt.Sprintf("s/%d", i%3), Priority: rapid.IntRange(0, 2).Draw(t, "priority"), Serves: rapid.Bool().Draw(t, "serves"), Spare: i % 2}
			e.Node, e.Spec, e.Leaving = rapid.SampledFrom(nodes).Draw(t, "on").ID, drawSpec(t), rapid.IntRange(0, 4).Draw(t, "leaving") == 0
			e.Spec.Ports = nil // two services on one port is not what a board can be told
			tasks = append(tasks, e)
		}
		board := func(without ...int) *schedule.Board {
			b := schedule.NewBoard(nodes, schedule.Options{})
			for i, e := range tasks {
				switch {
				case slices.Contains(without, i):
				case e.Leaving:
					b.ReserveLeaving(e.Node, e.Service, e.Spec)
				default:
					b.Take(e.Node, e.Service, e.Spec)
				}
			}
			return b
		}
		var leaving []int
		for i, e := range tasks {
			if e.Leaving {
				leaving = append(leaving, i)
			}
		}
		a := schedule.Ask{Service: "z/web", Spec: drawSpec(t)}
		b := board()
		before := b.Place(a)
		out := b.Evict(a, tasks)
		if after := b.Place(a); after != before {
			t.Fatalf("asking for room changed the board: %+v, then %+v", before, after)
		}
		fits := func(node string, gone []int) bool {
			only := a
			only.Node = node
			return board(append(slices.Clone(leaving), gone...)...).Place(only).Node != ""
		}
		if out.Node == "" {
			var all []int
			for i := range tasks {
				all = append(all, i)
			}
			for _, n := range nodes {
				here := slices.ContainsFunc(tasks, func(e schedule.Evictable) bool { return e.Node == n.ID })
				if here && fits(n.ID, all) {
					t.Fatalf("%s takes %+v when all have left", n.ID, *a.Spec)
				}
			}
			return
		}
		if !fits(out.Node, out.Tasks) {
			t.Fatalf("%s does not take it without %v", out.Node, out.Tasks)
		}
		for i := range out.Tasks {
			if fits(out.Node, slices.Delete(slices.Clone(out.Tasks), i, i+1)) {
				t.Fatalf("%s takes it with %+v, too", out.Node, tasks[out.Tasks[i]])
			}
		}
	})
}

// Moving tasks to where they are better off ends.
func TestBetterComesToAnEnd(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := drawNodes(t)
		b := schedule.NewBoard(nodes, schedule.Options{})
		var tasks []task
		for i := range rapid.IntRange(0, 15).Draw(t, "tasks") {
			if len(nodes) > 0 {
				tk := task{node: rapid.SampledFrom(nodes).Draw(t, "on").ID, service: fmt.Sprintf("s/%d", i%4)}
				if at := slices.IndexFunc(tasks, func(o task) bool { return o.service == tk.service }); at >= 0 {
					tk.spec = tasks[at].spec
				} else {
					tk.spec = drawSpec(t)
					tk.spec.Ports = nil
				}
				tasks = append(tasks, tk)
				b.Take(tk.node, tk.service, tk.spec)
			}
		}
		for moves := 0; ; moves++ {
			moved := false
			for i := range tasks {
				tk := &tasks[i]
				if to := b.Better(schedule.Ask{Service: tk.service, Spec: tk.spec}, schedule.Held{Node: tk.node, Spec: tk.spec}); to != "" {
					b.Release(tk.node, tk.service, tk.spec)
					b.Take(to, tk.service, tk.spec)
					tk.node, moved = to, true
				}
			}
			if !moved {
				return
			}
			if moves > 100 {
				t.Fatal("it goes on moving")
			}
		}
	})
}
