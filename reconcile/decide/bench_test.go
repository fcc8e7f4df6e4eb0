package decide_test

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// converged is a cluster of one node at rest: stacks of five services each, one task a service, all ready. Further revisions change the services.
func converged(tb testing.TB, stacks int, revisions ...func(*manifest.Service)) (*state.View, plan.Now) {
	tb.Helper()
	s := newCurrentState()
	now := plan.Now{Log: time.Unix(1_700_000_000, 0).UTC(), Wall: time.Unix(1_700_000_000, 0).UTC()}
	apply := func(items ...state.Item) {
		tb.Helper()
		now.Log = now.Log.Add(time.Second)
		if _, err := s.Try(now.Log, items); err != nil {
			tb.Fatal(err)
		}
	}
	apply(state.Item{state.Put("n1", 0, state.Node{Name: "n1", Block: "10.0.0.0/9", Platform: "linux/amd64", CPU: 64e9, Memory: 1 << 40})},
		state.Item{state.Put("src", 0, state.Source{Name: "src", Yes: true})})
	for n, change := range append([]func(*manifest.Service){func(*manifest.Service) {}}, revisions...) {
		plan := accept.Revision(s.View(), accept.Intake{Source: "src", Bundle: bundle(stacks, fmt.Sprint("c", n), change)})
		apply(plan.Items...)
		for range 20 {
			now.Log = now.Log.Add(10 * time.Second)
			plan := decide.Decide(s.View(), now)
			if plan.Empty() {
				break
			}
			apply(plan.Items...)
			var reports []state.Item
			for id, t := range s.View().Tasks.All() {
				r := state.Report{Node: "n1", Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 1}
				switch t.Value.Desired {
				case state.DesiredReady:
					r = state.Report{Node: "n1", Phase: state.PhaseCreated, Attempt: 1}
				case state.DesiredStop:
					r = state.Report{Node: "n1", Phase: state.PhaseGone, Attempt: 1}
				}
				reports = append(reports, state.Item{state.Set(id, r)})
			}
			apply(reports...)
		}
	}
	return s.View(), now
}

// bundle is a revision with stacks of five services.
func bundle(stacks int, commit string, change func(*manifest.Service)) *manifest.Bundle {
	b := &manifest.Bundle{Source: "src", Revision: manifest.Revision{Ref: "main", Commit: commit}}
	for i := range stacks {
		st := manifest.Stack{Name: fmt.Sprintf("s%04d", i), Networks: []manifest.Network{{Name: fmt.Sprintf("s%04d_default", i), Key: "default"}}}
		for k := range 5 {
			svc := manifest.Service{Name: fmt.Sprintf("web%d", k), Replicas: 1, Networks: []manifest.Attachment{{Network: fmt.Sprintf("s%04d_default", i)}},
				Containers: []manifest.Container{{Name: fmt.Sprintf("web%d", k), Image: "demo/web:1", Env: map[string]string{"A": "b", "STACK": st.Name}}}}
			change(&svc)
			manifest.Resolve(&svc)
			st.Services = append(st.Services, svc)
		}
		b.Stacks = append(b.Stacks, st)
		b.Found = append(b.Found, manifest.FoundStack{Name: st.Name, Dir: st.Name})
	}
	return b
}

// BenchmarkDecideUnchanged is a full pass over 1,000 stacks of 5 services that are all as they should be. The target is 50 ms.
func BenchmarkDecideUnchanged(b *testing.B) {
	v, now := converged(b, 1000)
	b.ReportAllocs()
	for b.Loop() {
		if p := decide.Decide(v, now); !p.Empty() {
			b.Fatalf("the plan is not empty: %+v", p.Steps[:min(3, len(p.Steps))])
		}
	}
	b.ReportMetric(float64(b.Elapsed().Milliseconds())/float64(b.N)/50, "of-target")
}

// BenchmarkDecideRollouts is a full pass over 200 stacks of 5 services, each in a canary. In the first all of them wait; in the others the one pass that is timed takes a step of
// each: it begins the rollout and places a new task, or goes on to the next step of the canary. The target is 20 ms for each.
func BenchmarkDecideRollouts(b *testing.B) {
	canary := func(s *manifest.Service) {
		s.Containers[0].Image = "demo/web:2"
		s.Canary = []manifest.CanaryStep{{Weight: 50}, {Pause: manifest.Duration(time.Hour)}}
	}
	old, began := converged(b, 200)
	begin := state.Fork(old)
	if _, err := begin.Try(began.Log, accept.Revision(old, accept.Intake{Source: "src", Bundle: bundle(200, "c1", canary)}).Items); err != nil {
		b.Fatal(err)
	}
	waits, now := converged(b, 200, canary)
	later := now
	later.Log = now.Log.Add(time.Hour)
	for _, c := range []struct {
		name         string
		view         *state.View
		now          plan.Now
		stage, tasks int // of each service, and new ones of each, when the plan is in
		items        int
	}{
		{"wait", waits, now, 1, 0, 0},
		{"begin", begin.View(), began, 0, 1, 1200}, // also the address cursor of each network
		{"next", waits, later, 2, 0, 1000},
	} {
		b.Run(c.name, func(b *testing.B) {
			after := state.Fork(c.view)
			if _, err := after.Try(c.now.Log, decide.Decide(c.view, c.now).Items); err != nil {
				b.Fatal(err)
			}
			for key, e := range after.View().Services.All() {
				if e.Value.Stage != c.stage || e.Value.Step == state.StepDone {
					b.Fatalf("%s is %s, in step %d of its canary", key, e.Value.Step, e.Value.Stage)
				}
			}
			if n := after.View().Tasks.Len() - c.view.Tasks.Len(); n != 1000*c.tasks {
				b.Fatalf("%d new tasks", n)
			}
			ix := decide.NewIndex(c.view) // whoever leads keeps it from pass to pass
			b.ReportAllocs()
			for b.Loop() {
				if p := ix.Decide(c.now); len(p.Items) != c.items {
					b.Fatalf("%d items: %+v", len(p.Items), p.Steps[:min(3, len(p.Steps))])
				}
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N)/20_000, "of-target")
		})
	}
}

// fleet is a cluster of 500 nodes with 50,000 tasks.
var fleet = sync.OnceValue(func() *world.World { return newFleet(500, 1000, 10) })

// newFleet is a cluster of nodes with stacks of five services of so many replicas each, all ready, and each stack on a network of its own.
func newFleet(nodes, stacks, replicas int) *world.World {
	w := &world.World{State: newCurrentState(), Now: time.Unix(1_700_000_000, 0).UTC()}
	try := func(items ...state.Item) {
		w.Now = w.Now.Add(time.Second)
		if res, err := w.State.Try(w.Now, items); err != nil || len(res.Refused) > 0 {
			panic(fmt.Sprint(err, res.Refused))
		}
	}
	for i := range nodes {
		id := fmt.Sprintf("n%03d", i)
		try(state.Item{state.Put(id, 0, state.Node{Name: id, Block: fmt.Sprintf("10.%d.%d.0/18", i/4, i%4*64), Platform: "linux/amd64", CPU: 64e9, Memory: 256 << 30})})
	}
	try(state.Item{state.Put("src", 0, state.Source{Name: "src", Yes: true})})
	b := &manifest.Bundle{Source: "src", Revision: manifest.Revision{Ref: "main", Commit: "c1"}}
	for i := range stacks {
		net := fmt.Sprintf("s%04d_default", i)
		st := manifest.Stack{Name: fmt.Sprintf("s%04d", i), Networks: []manifest.Network{{Name: net, Key: "default"}}}
		for k := range 5 {
			svc := manifest.Service{Name: fmt.Sprintf("web%d", k), Replicas: replicas, Networks: []manifest.Attachment{{Network: net}},
				Containers: []manifest.Container{{Name: fmt.Sprintf("web%d", k), Image: fmt.Sprintf("demo/web:%d", i%50), Env: map[string]string{"A": "b", "STACK": st.Name}}}}
			svc.Containers[0].Resources = manifest.Resources{ReserveCPU: 1e8, ReserveMemory: 64 << 20}
			svc.Update.Parallelism = 1
			manifest.Resolve(&svc)
			st.Services = append(st.Services, svc)
		}
		b.Stacks = append(b.Stacks, st)
		b.Found = append(b.Found, manifest.FoundStack{Name: st.Name, Dir: st.Name})
	}
	plan := accept.Revision(w.View(), accept.Intake{Source: "src", Bundle: b})
	try(plan.Items...)
	for range 20 {
		w.Now = w.Now.Add(10 * time.Second)
		plan := decide.Decide(w.View(), w.Time())
		if plan.Empty() {
			break
		}
		try(plan.Items...)
		var reports []state.Item
		for id, t := range w.View().Tasks.All() {
			if _, told := w.View().Reports.Get(id); !told {
				reports = append(reports, state.Item{state.Set(id, state.Report{Node: t.Value.Node, Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 1})})
			}
		}
		try(reports...)
	}
	if n := w.View().Tasks.Len(); n != 5*stacks*replicas {
		panic(fmt.Sprintf("%d tasks", n))
	}
	return w
}

// BenchmarkReplica is what it takes to hold the facts of 1,000 nodes with 100,000 tasks, as every node of a cluster does: memory, the snapshot that a node gets that joins, and
// the time for an entry, which is here what a node tells of one task.
func BenchmarkReplica(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	before := heap()
	s := state.Fork(newFleet(1000, 5000, 4).View())
	snapshot := 0
	for line := range s.Freeze().Lines() {
		snapshot += len(line) + 1
	}
	size := heap() - before
	ids := slices.Collect(maps.Keys(maps.Collect(s.View().Tasks.All())))
	index, entry := s.View().Index, 0
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		cmd, err := state.Encode(state.Command{At: s.View().At, Items: []state.Item{{
			state.Set(ids[i%len(ids)], state.Report{Node: "n0001", Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: i}),
		}}})
		if err != nil {
			b.Fatal(err)
		}
		index, entry = index+1, len(cmd)
		b.StartTimer()
		if _, err := s.Apply(index, 1, cmd); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(size, "MiB")
	b.ReportMetric(float64(snapshot)/(1<<20), "MiB/snapshot")
	b.ReportMetric(float64(entry), "B/entry")
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "entries/s")
}

// benchmarkLeader is what a leader does when one entry came in, again and again: for a fleet of 5,000 services with 50,000 tasks. change puts the entry in, and says how
// many steps the plan should have.
func benchmarkLeader(b *testing.B, change func(s *state.State, i int) (steps int)) {
	w := fleet()
	s, now := state.Fork(w.View()), w.Time()
	ix := decide.NewIndex(s.View())
	decided := s.View().Index
	look := func(want int) {
		v := s.View()
		ix.Advance(v)
		names := ix.Due(decided, nil, now.Log)
		decided = v.Index
		if len(names) == 0 {
			return
		}
		if p := ix.DecideStacks(names, now); len(p.Steps) != want {
			b.Fatalf("%+v", p.Steps)
		}
	}
	look(change(s, 0)) // builds what the index needs
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		b.StopTimer()
		i++
		want := change(s, i)
		b.StartTimer()
		look(want)
	}
}

func try(b *testing.B, s *state.State, item ...state.Change) {
	b.Helper()
	if res, err := s.Try(s.View().At, []state.Item{item}); err != nil || len(res.Refused) > 0 {
		b.Fatal(err, res)
	}
}

// BenchmarkDecideChanged is a decision for a service of which a revision changed the spec. The target is 1 ms.
func BenchmarkDecideChanged(b *testing.B) {
	benchmarkLeader(b, func(s *state.State, i int) int {
		v := s.View()
		st, _ := v.Stacks.Get(fmt.Sprintf("s%04d", i%1000))
		rel, _ := v.Releases.Get(st.Value.Applied.Release)
		spec, _ := v.Specs.Get(rel.Value.Services["web3"])
		spec.Value.Service.Containers = slices.Clone(spec.Value.Service.Containers)
		spec.Value.Service.Containers[0].Env = map[string]string{"A": fmt.Sprint(i)}
		rel.Value.Services = maps.Clone(rel.Value.Services)
		rel.Value.Services["web3"] = manifest.Hash(spec.Value)
		st.Value.Applied = &state.Applied{Revision: manifest.Revision{Ref: "main", Commit: fmt.Sprint(i)}, Release: manifest.Hash(rel.Value)}
		try(b, s, state.Set(rel.Value.Services["web3"], spec.Value), state.Set(st.Value.Applied.Release, rel.Value), state.Set(st.Value.Name, st.Value))
		return 1
	})
}

// BenchmarkDecideLost is a decision for a service of which a task was lost.
func BenchmarkDecideLost(b *testing.B) {
	var lost state.Task
	benchmarkLeader(b, func(s *state.State, i int) int {
		if i > 0 {
			try(b, s, state.Set(lost.ID, lost))
		}
		version := uint64(0)
		for _, t := range s.View().TasksOf(fmt.Sprintf("s%04d/web3", i%1000)) {
			lost, version = t.Value, t.Version
		}
		try(b, s, state.Delete[state.Task](lost.ID, version))
		return 1
	})
}

// BenchmarkDecideNothing is a look at an entry that means nothing for any stack.
func BenchmarkDecideNothing(b *testing.B) {
	benchmarkLeader(b, func(s *state.State, i int) int {
		try(b, s, state.Set(state.EventKey(s.View().At, i), state.Event{Kind: "x"}))
		return 0
	})
}

// BenchmarkDecideAll is a full pass over all stacks of a fleet that is as it should be. The target is 200 ms.
func BenchmarkDecideAll(b *testing.B) {
	w := fleet()
	ix := decide.NewIndex(w.View())
	b.ReportAllocs()
	for b.Loop() {
		if p := ix.Decide(w.Time()); !p.Empty() {
			b.Fatalf("%+v", p.Steps[:min(3, len(p.Steps))])
		}
	}
}

// newCurrentState returns an empty state in the current log format. An older one costs a check of every object's fields.
func newCurrentState() *state.State {
	v := *statetest.New().View()
	v.Format = state.Format
	return state.Fork(&v)
}
