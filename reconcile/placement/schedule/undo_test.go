package schedule_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A board that is kept while tasks come and go, and on which much was only tried, answers as a new one does on which the same tasks are taken in any order: also where
// two services have one host port of a node, as when one waits there for the other to leave.
func TestKeptBoardIsAsANewOne(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := []schedule.Node{}
		for i := range 3 {
			nodes = append(nodes, schedule.Node{CPU: 2e9, Memory: 1 << 30, Generic: map[string]int64{"gpu": 2},
				Facts: manifest.Facts{ID: fmt.Sprint("n", i), Platform: "linux/amd64", Labels: map[string]string{"zone": fmt.Sprint(i / 2)}}})
		}
		var specs []*manifest.Service
		for i := range 4 {
			s := &manifest.Service{Containers: []manifest.Container{{Image: fmt.Sprint("image", i%3)}}}
			s.Containers[0].Resources = manifest.Resources{ReserveCPU: manifest.CPU(i) * 3e8, ReserveMemory: manifest.Bytes(i%2) << 28}
			if i%2 == 1 {
				s.Containers[0].Resources.Generic = map[string]int64{"gpu": 1}
				s.Placement.Spread = []string{"node.labels.zone"}
			}
			if i != 2 {
				s.Ports = manifest.Ports{{Target: 80, Published: 80}}
			}
			s.Placement.Pack = i == 3
			specs = append(specs, s)
		}
		draw := func() task {
			return task{fmt.Sprint("n", rapid.IntRange(0, 3).Draw(t, "node")), fmt.Sprint("s/", rapid.IntRange(0, 2).Draw(t, "service")),
				rapid.SampledFrom(specs).Draw(t, "spec"), rapid.Bool().Draw(t, "leaving")}
		}
		quota := schedule.Options{Quotas: map[string]manifest.Quota{"s": {Tasks: 8}}}
		kept := schedule.NewBoard(nodes, quota)
		take := func(b *schedule.Board, x task) {
			b.Have(x.node, x.spec, 1)
			if x.leaving {
				b.ReserveLeaving(x.node, x.service, x.spec)
			} else {
				b.Take(x.node, x.service, x.spec)
			}
		}
		leave := func(b *schedule.Board, x task) {
			if x.leaving {
				b.Adjust(x.service, schedule.Held{Node: x.node, Spec: x.spec, Leaving: true}, -1)
			} else {
				b.Release(x.node, x.service, x.spec)
			}
		}
		var tasks []task
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			if len(tasks) > 0 && rapid.IntRange(0, 2).Draw(t, "goes") == 0 {
				i := rapid.IntRange(0, len(tasks)-1).Draw(t, "which")
				kept.Have(tasks[i].node, tasks[i].spec, -1)
				leave(kept, tasks[i])
				tasks = slices.Delete(tasks, i, i+1)
			} else {
				tasks = append(tasks, draw())
				take(kept, tasks[len(tasks)-1])
			}
			kept.Try()
			tried := slices.Clone(tasks)
			for range rapid.IntRange(0, 5).Draw(t, "tries") {
				switch x := draw(); rapid.IntRange(0, 3).Draw(t, "try") {
				case 0:
					kept.TakePorts(x.node, x.service, x.spec, nil)
				case 1:
					kept.Fail(x.node, x.service, 5)
				case 2:
					if len(tried) > 0 {
						i := rapid.IntRange(0, len(tried)-1).Draw(t, "which")
						leave(kept, tried[i])
						tried = slices.Delete(tried, i, i+1)
					}
				default:
					if kept.Place(schedule.Ask{Service: x.service, Spec: x.spec}); x.leaving {
						kept.ReserveLeaving(x.node, x.service, x.spec)
					} else {
						kept.Take(x.node, x.service, x.spec)
					}
				}
			}
			kept.Undo()
			fresh := schedule.NewBoard(nodes, quota)
			for _, x := range rapid.Permutation(tasks).Draw(t, "order") {
				take(fresh, x)
			}
			for i := range 12 {
				ask := schedule.Ask{Service: fmt.Sprint("s/", i%3), Spec: specs[i/3]}
				if have, want := kept.Place(ask), fresh.Place(ask); have != want {
					t.Fatalf("with %+v: %+v gets %+v, on a new board %+v", tasks, ask, have, want)
				}
				for _, n := range nodes {
					ask.Node = n.ID
					if have, want := kept.Place(ask), fresh.Place(ask); have != want {
						t.Fatalf("with %+v: %+v gets %+v, on a new board %+v", tasks, ask, have, want)
					}
				}
			}
		}
	})
}
