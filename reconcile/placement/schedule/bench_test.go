package schedule_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// farm is a cluster of n nodes in 5 zones of 8 racks each, with 20 labels that half of the nodes have.
func farm(n int) []schedule.Node {
	nodes := make([]schedule.Node, n)
	for i := range nodes {
		labels := map[string]string{"zone": fmt.Sprint(i % 5), "rack": fmt.Sprint(i / 5 % 8)}
		for k := range 20 {
			if (i*2654435761>>k)&1 == 0 {
				labels[fmt.Sprintf("half%d", k)] = "yes"
			}
		}
		nodes[i] = schedule.Node{CPU: 64e9, Memory: 256 << 30,
			Facts: manifest.Facts{ID: fmt.Sprintf("node-%05d", i), Hostname: fmt.Sprintf("node-%05d", i), Platform: "linux/amd64", Labels: labels}}
	}
	return nodes
}

// load is the services of the benchmark: of 1, 3, 10 and 100 replicas (60, 25, 10 and 5 %), each with one of 20 constraints that half of the nodes pass. A quarter
// has one spread preference, a quarter two; one in 53 asks for more memory than any node has, and is refused for each of its tasks.
func load(tasks int) []schedule.Ask {
	var asks []schedule.Ask
	for i := 0; tasks > 0; i++ {
		spec := &manifest.Service{Replicas: 1, Containers: []manifest.Container{{Image: fmt.Sprintf("registry/app%d:1", i%500)}}}
		switch p := i * 37 % 100; {
		case p >= 95:
			spec.Replicas = 100
		case p >= 85:
			spec.Replicas = 10
		case p >= 60:
			spec.Replicas = 3
		}
		spec.Containers[0].Resources = manifest.Resources{ReserveCPU: 1e8, ReserveMemory: 64 << 20}
		if i%53 == 52 {
			spec.Containers[0].Resources.ReserveMemory = 1 << 40
		}
		spec.Placement.Constraints = []string{fmt.Sprintf("node.labels.half%d==yes", i%20)}
		switch i / 20 % 4 {
		case 1:
			spec.Placement.Spread = []string{"node.labels.zone"}
		case 2:
			spec.Placement.Spread = []string{"node.labels.zone", "node.labels.rack"}
		}
		asks = append(asks, schedule.Ask{Service: fmt.Sprintf("stack%d/web", i), Spec: spec})
		tasks -= spec.Replicas
	}
	return asks
}

// plan places all tasks and counts those that found a node, and those that did not.
func plan(b *schedule.Board, asks []schedule.Ask) (placed, refused int) {
	for _, a := range asks {
		for range a.Spec.Replicas {
			p := b.Place(a)
			if p.Node == "" {
				refused++
				continue
			}
			b.Take(p.Node, a.Service, a.Spec)
			placed++
		}
	}
	return placed, refused
}

func benchmarkPlace(b *testing.B, nodes, tasks int) {
	farm, asks := farm(nodes), load(tasks)
	var before, after runtime.MemStats
	placed, refused := 0, 0
	var board *schedule.Board
	runtime.GC()
	runtime.ReadMemStats(&before)
	for b.Loop() {
		board = schedule.NewBoard(farm, schedule.Options{})
		p, r := plan(board, asks)
		placed, refused = placed+p, refused+r
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(placed)/b.Elapsed().Seconds(), "placements/s")
	b.ReportMetric(float64(refused)/float64(placed+refused)*100, "%refused")
	b.ReportMetric(float64(int64(after.HeapAlloc)-int64(before.HeapAlloc))/(1<<20), "MiB-of-board")
	runtime.KeepAlive(board)
	runtime.KeepAlive(asks)
	runtime.KeepAlive(farm)
}

// BenchmarkPlace plans a whole cluster from nothing. Targets, on one core: 200,000 placements/s on 1,000 nodes, 100,000/s on 10,000, and a million tasks in 15 s.
func BenchmarkPlace(b *testing.B) {
	for _, size := range []struct{ nodes, tasks int }{{1_000, 100_000}, {10_000, 100_000}, {10_000, 1_000_000}} {
		b.Run(fmt.Sprintf("nodes=%d/tasks=%d", size.nodes, size.tasks), func(b *testing.B) { benchmarkPlace(b, size.nodes, size.tasks) })
	}
}

// BenchmarkPlaceAndApply plans 100,000 tasks on 1,000 nodes, and applies them to the state as entries of the log: with their encoding, a service at a time and at most 100 tasks
// in an entry. The target is 40,000 placements/s.
func BenchmarkPlaceAndApply(b *testing.B) {
	farm, asks := farm(1000), load(100_000)
	placed := 0
	for b.Loop() {
		s, board, index := statetest.New(), schedule.NewBoard(farm, schedule.Options{}), uint64(0)
		for i, a := range asks {
			stack := fmt.Sprint("stack", i)
			var item state.Item
			for slot := range a.Spec.Replicas {
				p := board.Place(a)
				if p.Node == "" {
					continue
				}
				board.Take(p.Node, a.Service, a.Spec)
				t := state.Task{ID: state.TaskID(stack, "web", slot+1, 1), Stack: stack, Service: "web", Slot: slot + 1, Gen: 1, Node: p.Node, Spec: "spec", Desired: state.DesiredRun}
				item = append(item, state.Put(t.ID, 0, t))
			}
			if len(item) == 0 {
				continue
			}
			index++
			entry, err := state.Encode(state.Command{At: time.Unix(int64(index), 0).UTC(), Items: []state.Item{item}})
			if err != nil {
				b.Fatal(err)
			}
			if res, err := s.Apply(index, 1, entry); err != nil || len(res.Refused) > 0 {
				b.Fatal(err, res)
			}
			placed += len(item)
		}
	}
	b.ReportMetric(float64(placed)/b.Elapsed().Seconds(), "placements/s")
}
