package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Whatever comes into the log, in whatever order and however often the leader looks: the index that it carries is what the view says, decides what a new one decides, and
// is after that as it was before. The objects are drawn one by one, so that most states are none that a plan leads to: specs that are not there, tasks of nodes that
// nobody knows, two tasks with one address or one host port.
func TestIndexFollowsTheView(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s, now := statetest.New(), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		put := func(changes ...state.Change) {
			now = now.Add(time.Duration(rapid.IntRange(0, 2).Draw(rt, "passes")) * time.Minute)
			if _, err := s.Try(now, []state.Item{changes}); err != nil {
				rt.Fatal(err)
			}
		}
		for i := range 3 {
			put(drawNode(rt, fmt.Sprintf("n%d", i)))
		}
		var specs, releases []string
		for range 3 {
			hash, change := drawSpec(rt)
			specs = append(specs, hash)
			put(change)
		}
		for range 2 {
			hash, change := drawRelease(rt, specs)
			releases = append(releases, hash)
			put(change)
		}
		var carried decide.Index
		for range rapid.IntRange(1, 30).Draw(rt, "entries") {
			switch rapid.IntRange(0, 11).Draw(rt, "table") {
			case 0:
				put(drawNode(rt, fmt.Sprintf("n%d", rapid.IntRange(0, 3).Draw(rt, "node"))))
			case 1:
				hash, change := drawSpec(rt)
				specs = append(specs, hash)
				switch old := rapid.SampledFrom(specs).Draw(rt, "old"); rapid.IntRange(0, 3).Draw(rt, "what") {
				case 0:
					e, _ := s.View().Specs.Get(old)
					change = state.Delete[state.Spec](old, e.Version)
				case 1: // it is found out what its image runs on
					e, exists := s.View().Specs.Get(old)
					if !exists {
						break
					}
					e.Value.Platforms = []string{rapid.SampledFrom([]string{"linux/amd64", "linux/arm64"}).Draw(rt, "platform")}
					change = state.Set(old, e.Value)
				}
				put(change)
			case 2:
				hash, change := drawRelease(rt, specs)
				releases = append(releases, hash)
				if rapid.Bool().Draw(rt, "drop") {
					hash = rapid.SampledFrom(releases).Draw(rt, "dropped")
					e, _ := s.View().Releases.Get(hash)
					change = state.Delete[state.Release](hash, e.Version)
				}
				put(change)
			case 3, 4:
				name := rapid.SampledFrom([]string{"a", "b"}).Draw(rt, "stack")
				st := state.Stack{Name: name, Source: "src", Removing: rapid.IntRange(0, 5).Draw(rt, "removing") == 0}
				if rapid.IntRange(0, 5).Draw(rt, "applied") > 0 {
					st.Applied = &state.Applied{Release: rapid.SampledFrom(releases).Draw(rt, "release")}
				}
				put(drop(rt, s.View().Stacks, name, state.Set(name, st)))
			case 5:
				key := rapid.SampledFrom([]string{"a/x", "a/y", "b/x", "b/y"}).Draw(rt, "service")
				svc := state.Service{Target: rapid.SampledFrom(specs).Draw(rt, "target"), Step: rapid.SampledFrom([]state.Step{state.StepDone, state.StepUpdating}).Draw(rt, "step"),
					Watches: rapid.Bool().Draw(rt, "watches"), Gen: rapid.IntRange(0, 9).Draw(rt, "gen"), Ports: map[string]uint16{"tcp/80": uint16(rapid.IntRange(30000, 30003).Draw(rt, "port"))}}
				put(drop(rt, s.View().Services, key, state.Set(key, svc)))
			case 6, 7, 8, 9:
				put(drawTask(rt, s.View(), specs)...)
			case 10:
				name := rapid.SampledFrom([]string{"a_net", "b_net"}).Draw(rt, "network")
				n := state.Network{Stack: name[:1], Subnets: map[string]string{}}
				if rapid.IntRange(0, 3).Draw(rt, "fixed subnet") == 0 {
					n.Subnet = "10.9.0.0/24"
				}
				for i := range 3 {
					if rapid.Bool().Draw(rt, "on node") {
						n.Subnets[fmt.Sprintf("n%d", i)] = fmt.Sprintf("10.%d.%d.0/26", i, rapid.IntRange(0, 3).Draw(rt, "part"))
					}
				}
				put(drop(rt, s.View().Networks, name, state.Set(name, n)))
			default:
				vol := state.Volume{Kind: manifest.MountVolume, Name: "data", Stack: "a", Node: fmt.Sprintf("n%d", rapid.IntRange(0, 3).Draw(rt, "node")), Own: true}
				if rapid.Bool().Draw(rt, "anonymous") {
					vol.Kind, vol.Service, vol.Slot = manifest.MountAnonymous, "x", rapid.IntRange(1, 2).Draw(rt, "slot")
					vol.Name = data.SlotVolumes("a", "x", vol.Slot) + rapid.SampledFrom([]string{"var", "var/lib"}).Draw(rt, "target")
				}
				if rapid.IntRange(0, 3).Draw(rt, "removing") == 0 {
					vol.Removing = &state.Reason{ID: catalog.ReasonPrune}
				}
				key := state.VolumeKey(vol.Node, vol.Kind, vol.Name)
				put(drop(rt, s.View().Volumes, key, state.Set(key, vol)))
			}
			if !rapid.Bool().Draw(rt, "looks") {
				continue
			}
			v, at := s.View(), plan.Now{Log: now, Wall: now}
			carried.Advance(v)
			if rapid.IntRange(0, 3).Draw(rt, "whole") == 0 {
				carried.Whole()
			}
			if differs := carried.Differs(); differs != "" {
				rt.Fatalf("it is not what the view says: %s", differs)
			}
			decided := v.Index - uint64(rapid.IntRange(0, 2).Draw(rt, "decided"))
			names := carried.Due(decided, nil, now)
			if fresh := decide.NewIndex(v).Due(decided, nil, now); !slices.Equal(names, fresh) {
				rt.Fatalf("due are %v, by a new index %v", names, fresh)
			}
			have, want := carried.DecideStacks(names, at), decide.NewIndex(v).DecideStacks(names, at)
			if !world.SamePlan(have, want) {
				rt.Fatalf("the plans differ:\n%+v\n%+v", have, want)
			}
			if differs := carried.Differs(); differs != "" {
				rt.Fatalf("deciding left something: %s", differs)
			}
			if have, want := carried.Decide(at), decide.Decide(v, at); !world.SamePlan(have, want) {
				rt.Fatalf("deciding all, the plans differ:\n%+v\n%+v", have, want)
			}
			if differs := carried.Differs(); differs != "" {
				rt.Fatalf("deciding all left something: %s", differs)
			}
		}
	})
}

// drop makes the change that removes an object, now and then, instead of the one given.
func drop[T state.Object](rt *rapid.T, t state.Table[T], key string, other state.Change) state.Change {
	if e, ok := t.Get(key); ok && rapid.IntRange(0, 3).Draw(rt, "drop") == 0 {
		return state.Delete[T](key, e.Version)
	}
	return other
}

func drawNode(rt *rapid.T, id string) state.Change {
	n := state.Node{Name: id, Block: fmt.Sprintf("10.%s.0.0/22", id[1:]), CPU: 2e9, Memory: 1 << 30, Generic: map[string]int64{"gpu": 2}}
	n.Platform = rapid.SampledFrom([]string{"linux/amd64", "linux/amd64", "linux/arm64"}).Draw(rt, "platform")
	n.Availability = rapid.SampledFrom([]state.Availability{state.Active, state.Active, state.Active, state.Paused, state.Drained}).Draw(rt, "availability")
	return state.Set(id, n)
}

func drawSpec(rt *rapid.T) (string, state.Change) {
	s := manifest.Service{Name: rapid.SampledFrom([]string{"x", "y"}).Draw(rt, "name"), Replicas: rapid.IntRange(0, 3).Draw(rt, "replicas")}
	if rapid.IntRange(0, 4).Draw(rt, "global") == 0 {
		s.Mode, s.Replicas = manifest.Global, 0
	}
	c := manifest.Container{Name: s.Name, Image: rapid.SampledFrom([]string{"one:1", "two:1"}).Draw(rt, "image")}
	c.Resources.ReserveMemory = manifest.Bytes(rapid.IntRange(0, 2).Draw(rt, "memory")) << 28
	if rapid.IntRange(0, 3).Draw(rt, "gpu") == 0 {
		c.Resources.Generic = map[string]int64{"gpu": 1}
	}
	switch rapid.IntRange(0, 4).Draw(rt, "mount") {
	case 0:
		c.Mounts = []manifest.Mount{{Kind: manifest.MountVolume, Source: "data", Target: "/data"}}
	case 1:
		c.Mounts = []manifest.Mount{{Kind: manifest.MountAnonymous, Target: "/var"}}
	}
	s.Containers = []manifest.Container{c}
	if rapid.IntRange(0, 2).Draw(rt, "port") == 0 {
		s.Ports = manifest.Ports{{Target: 80, Published: uint16(rapid.SampledFrom([]int{0, 80, 30001}).Draw(rt, "published"))}}
	}
	for _, name := range []string{"a_net", "b_net"} {
		if rapid.Bool().Draw(rt, name) {
			at := manifest.Attachment{Network: name}
			if rapid.IntRange(0, 4).Draw(rt, "fixed") == 0 {
				at.IPv4 = "10.9.0.7"
			}
			s.Networks = append(s.Networks, at)
		}
	}
	s.Placement.Preempt = rapid.IntRange(0, 2).Draw(rt, "preempts") == 0
	s.Placement.Rebalance = rapid.IntRange(0, 2).Draw(rt, "rebalances") == 0
	s.Placement.Pack = rapid.IntRange(0, 3).Draw(rt, "packs") == 0
	s.Placement.Priority = rapid.IntRange(0, 2).Draw(rt, "priority")
	s.Update.StartFirst = rapid.Bool().Draw(rt, "start first")
	manifest.Resolve(&s)
	spec := state.Spec{Service: s}
	return manifest.Hash(spec), state.Set(manifest.Hash(spec), spec)
}

func drawRelease(rt *rapid.T, specs []string) (string, state.Change) {
	r := state.Release{Services: map[string]string{}}
	for _, name := range []string{"x", "y"} {
		if rapid.IntRange(0, 3).Draw(rt, "named") > 0 {
			r.Services[name] = rapid.SampledFrom(specs).Draw(rt, "spec")
		}
	}
	for _, name := range []string{"a_net", "b_net"} {
		if rapid.Bool().Draw(rt, name) {
			n := manifest.Network{Name: name, Key: name, External: rapid.IntRange(0, 3).Draw(rt, "external") == 0}
			if rapid.IntRange(0, 3).Draw(rt, "its subnet") == 0 {
				n.Subnet = "10.9.0.0/24"
			}
			r.Stack.Networks = append(r.Stack.Networks, n)
		}
	}
	r.Stack.Volumes = []manifest.Volume{{Name: "data"}}
	if rapid.IntRange(0, 3).Draw(rt, "quota") == 0 {
		r.Stack.Quota.Tasks = rapid.IntRange(1, 4).Draw(rt, "tasks")
	}
	return manifest.Hash(r), state.Set(manifest.Hash(r), r)
}

// drawTask draws a task that comes, changes or goes, or what its node says of it.
func drawTask(rt *rapid.T, v *state.View, specs []string) state.Item {
	t := state.Task{Stack: rapid.SampledFrom([]string{"a", "b"}).Draw(rt, "stack"), Service: rapid.SampledFrom([]string{"x", "y"}).Draw(rt, "service"),
		Slot: rapid.IntRange(1, 3).Draw(rt, "slot"), Gen: rapid.IntRange(1, 12).Draw(rt, "gen"), Node: fmt.Sprintf("n%d", rapid.IntRange(0, 3).Draw(rt, "node")),
		Spec:    rapid.SampledFrom(specs).Draw(rt, "spec"),
		Desired: rapid.SampledFrom([]state.Desired{state.DesiredRun, state.DesiredRun, state.DesiredReady, state.DesiredStop}).Draw(rt, "desired")}
	t.ID = state.TaskID(t.Stack, t.Service, t.Slot, t.Gen)
	t.Made, t.Done = v.At, v.At
	if rapid.IntRange(0, 4).Draw(rt, "moved") == 0 {
		t.Why.ID = plan.ReasonRebalanced
	}
	for _, name := range []string{"a_net", "b_net"} {
		if rapid.IntRange(0, 2).Draw(rt, name) == 0 {
			if t.Addrs == nil {
				t.Addrs = map[string]string{}
			}
			t.Addrs[name] = rapid.SampledFrom([]string{"10.9.0.7", "10.0.0.2", "10.0.0.3", "10.1.0.2"}).Draw(rt, "addr")
		}
	}
	if ids := tasksOf(v); len(ids) > 0 && rapid.Bool().Draw(rt, "one that is there") {
		t.ID = rapid.SampledFrom(ids).Draw(rt, "which")
		old, _ := v.Tasks.Get(t.ID)
		t.Stack, t.Service, t.Slot, t.Gen = old.Value.Stack, old.Value.Service, old.Value.Slot, old.Value.Gen
	}
	report := state.Report{Node: t.Node, Phase: rapid.SampledFrom([]state.Phase{state.PhaseRunning, state.PhaseRunning, state.PhaseFailed, state.PhaseGone, ""}).Draw(rt, "phase"),
		Health: state.HealthHealthy, Failures: rapid.SampledFrom([]int{0, 0, 9}).Draw(rt, "failures")}
	return state.Item{drop(rt, v.Tasks, t.ID, state.Set(t.ID, t)), state.Set(t.ID, report)}
}

func tasksOf(v *state.View) (ids []string) {
	for id := range v.Tasks.All() {
		ids = append(ids, id)
	}
	return ids
}
