package teams

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestUnknownUsageStaysUnknown(t *testing.T) {
	spec := manifest.Service{Containers: []manifest.Container{{Resources: manifest.Resources{ReserveCPU: 5e8}}}}
	empty := statetest.New().View()
	fork := state.Fork(empty)
	if _, err := fork.Try(empty.At, []state.Item{{
		team.Published.Set("", team.Settings{Prices: team.Prices{CPU: 10, Memory: 4}}),
		state.Set("spec", state.Spec{Service: spec}),
		state.Set("web", state.Stack{Source: "a"}), state.Set("web-pr-1", state.Stack{Source: "a#1"}),
		state.Set("t1", state.Task{ID: "t1", Stack: "web", Spec: "spec", Node: "up"}),
		state.Set("t2", state.Task{ID: "t2", Stack: "web-pr-1", Spec: "spec", Node: "down"}),
	}}); err != nil {
		t.Fatal(err)
	}
	m := measurements{
		loads:   map[string]api.TaskLoad{"t1": {Cores: new(0.1), Memory: gibibyte}},
		failed:  map[string]bool{"down": true},
		volumes: []api.VolumeInfo{{Key: "v", Volume: state.Volume{Stack: "web", Kind: manifest.MountVolume}}},
		sizes:   []api.VolumeSize{{Key: "v", Bytes: 7, Error: "too slow"}},
	}
	all := summarize(fork.View(), func(string) bool { return true }, m)
	if a := all.Sources[0]; len(all.Sources) != 1 || a.ReservedCores != 1 || a.Memory != nil || a.Disk != nil || a.Cost != nil {
		t.Errorf("with an unreachable node: %+v", all)
	}
	one := summarize(fork.View(), func(stack string) bool { return stack == "web" }, m)
	if a := one.Sources[0]; len(a.Stacks) != 1 || a.Cost == nil || *a.Cost != 0.5*10+4 {
		t.Errorf("for one stack: %+v", one)
	}
}
