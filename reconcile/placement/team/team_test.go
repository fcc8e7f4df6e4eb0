package team_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func stack(name string, replicas int, change func(*manifest.Stack, *manifest.Service)) *manifest.Stack {
	st := &manifest.Stack{Name: name, Services: []manifest.Service{{
		Name: "web", Replicas: replicas,
		Containers: []manifest.Container{{Name: "web", Resources: manifest.Resources{ReserveMemory: 1 << 20}}},
	}}}
	if change != nil {
		change(st, &st.Services[0])
	}
	return st
}

// cluster has 3 tasks of source a, one of them in a preview, and a stack of source b.
func cluster(t *testing.T) *state.View {
	t.Helper()
	item := state.Item{
		state.Set("b", state.Source{Name: "b"}), state.Set("blog_default", state.Network{Stack: "blog"}),
		team.SecretScopes.Set("b_key", team.Scope{Source: "b"}),
		team.SecretScopes.Set("shop_key", team.Scope{Source: "a", Stack: "shop"}),
	}
	for source, st := range map[string]*manifest.Stack{
		"a": stack("shop", 2, nil), "a#1": stack("shop-pr-1", 1, nil),
		"b": stack("blog", 9, func(st *manifest.Stack, _ *manifest.Service) {
			st.Volumes = []manifest.Volume{{Name: "media", External: true}}
			st.Secrets = []manifest.Secret{{Name: "shop/token", External: true}}
		}),
	} {
		item = append(item, state.Set(st.Name, state.Spec{Service: st.Services[0]}))
		st.Services = nil
		item = append(item, state.Set(st.Name, state.Release{Stack: *st, Services: map[string]string{"web": st.Name}}),
			state.Set(st.Name, state.Stack{Name: st.Name, Source: source, Applied: &state.Applied{Release: st.Name}}))
	}
	empty := statetest.New().View()
	fork := state.Fork(empty)
	if _, err := fork.Try(empty.At, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	return fork.View()
}

func checker(v *state.View, l team.Limits) *team.Checker {
	nodes := []team.Node{
		{Name: "n1", Facts: &manifest.Facts{Hostname: "n1"}}, {Name: "n2", Facts: &manifest.Facts{Hostname: "n2"}},
	}
	return team.NewChecker(v, team.Settings{Sources: map[string]team.Limits{"a": l}}, "a", nodes, nil)
}

func TestQuota(t *testing.T) {
	type (
		S = manifest.Stack
		V = manifest.Service
	)
	v := cluster(t)
	tasks := func(n int) team.Limits { return team.Limits{Quota: manifest.Quota{Tasks: n}} }
	memory := team.Limits{Quota: manifest.Quota{Memory: 4 << 20}}
	global := stack("new", 0, func(_ *S, s *V) { s.Mode = manifest.Global })
	sized := func(n int, r manifest.Resources) []*S {
		return []*S{stack("new", n, func(_ *S, s *V) { s.Containers[0].Resources = r })}
	}
	for name, c := range map[string]struct {
		limits  team.Limits
		stacks  []*S
		freed   string
		blocked []string
	}{
		"fits":                  {tasks(4), []*S{stack("shop", 3, nil)}, "", nil},
		"a preview counts":      {tasks(4), []*S{stack("shop", 4, nil)}, "", []string{"shop"}},
		"lowered":               {tasks(1), []*S{stack("shop", 2, nil), stack("new", 1, nil)}, "", []string{"new"}},
		"two new stacks":        {tasks(4), []*S{stack("x", 1, nil), stack("y", 1, nil)}, "", []string{"y"}},
		"moved between stacks":  {tasks(3), []*S{stack("new", 1, nil), stack("shop", 1, nil)}, "shop", nil},
		"shrinking is held":     {tasks(3), []*S{stack("new", 1, nil), stack("shop", 1, nil)}, "", []string{"new"}},
		"replaces a stack":      {tasks(3), []*S{stack("new", 2, nil)}, "shop", nil},
		"global":                {tasks(4), []*S{global}, "", []string{"new"}},
		"global, allowed nodes": {team.Limits{Quota: manifest.Quota{Tasks: 4}, Nodes: []string{"n2"}}, []*S{global}, "", nil},
		"autoscaled": {tasks(4), []*S{stack("new", 1, func(_ *S, s *V) {
			s.Autoscale = &manifest.Autoscale{Min: 1, Max: 2}
		})}, "", []string{"new"}},
		"job": {tasks(4), []*S{stack("new", 50, func(_ *S, s *V) {
			s.Mode, s.JobLimit.Parallelism = manifest.ReplicatedJob, 1
		})}, "", nil},
		"overlapping runs": {tasks(9), []*S{stack("new", 1, func(_ *S, s *V) {
			s.Schedule = &manifest.Schedule{Concurrency: manifest.ConcurrencyAllow}
		})}, "", []string{"new"}},
		"no size":      {memory, sized(1, manifest.Resources{}), "", []string{"new"}},
		"only a limit": {memory, sized(1, manifest.Resources{Memory: 1 << 20}), "", nil},
		"overflow":     {memory, sized(2, manifest.Resources{ReserveMemory: math.MaxInt64}), "", []string{"new"}},
		"runs without a size": {
			team.Limits{Quota: manifest.Quota{CPU: 1e9}}, []*S{stack("shop", 2, nil)}, "", nil,
		},
	} {
		got := checker(v, c.limits).CheckQuota(c.stacks, map[string]bool{c.freed: true})
		if !slices.Equal(state.Keys(got), c.blocked) {
			t.Errorf("%s: want %v blocked, got %v", name, c.blocked, got)
		}
	}
}

func TestNames(t *testing.T) {
	type change = func(*manifest.Stack, *manifest.Service)
	secret := func(name string) change {
		return func(st *manifest.Stack, _ *manifest.Service) {
			st.Secrets = []manifest.Secret{{Name: name, External: true}}
		}
	}
	network := func(name string) change {
		return func(st *manifest.Stack, _ *manifest.Service) { st.Networks = []manifest.Network{{Name: name}} }
	}
	host := func(name string) change {
		return func(_ *manifest.Stack, s *manifest.Service) { s.Routes = []manifest.Route{{Host: name}} }
	}
	strict := team.Limits{
		Hosts: []string{"*.a.test"}, Ports: []manifest.PortRange{{First: 80, Last: 89, Protocol: "tcp"}},
		Nodes: []string{"n1"},
	}
	sharing := team.Limits{
		Networks: []string{"blog_default", "b.pods"}, Volumes: []string{"media"},
		Secrets: []string{"b_key", "shop_key", "blog/db", "b.preview/db", "later/db"},
	}
	v := cluster(t)
	for i, c := range []struct {
		change change
		rule   string
	}{
		{secret("for_all"), ""}, {secret("shop/token"), ""}, {secret("a.preview/db"), ""}, {secret("new/db"), ""},
		{secret("b_key"), team.RuleSecret}, {secret("shop_key"), team.RuleSecret}, {secret("blog/db"), team.RuleSecret},
		{secret("b.preview/db"), team.RuleSecret}, {secret("later/db"), team.RuleSecret},
		{network("a.pods"), ""}, {network("b.pods"), team.RuleNetwork}, {network("blog_default"), team.RuleNetwork},
		{host("www.a.test"), ""}, {host("nota.test"), team.RuleHost},
		{func(st *manifest.Stack, _ *manifest.Service) { st.Volumes = []manifest.Volume{{Name: "media"}} }, team.RuleVolume},
		{func(_ *manifest.Stack, s *manifest.Service) { s.Ports = manifest.Ports{{Published: 89}, {}} }, ""},
		{func(_ *manifest.Stack, s *manifest.Service) { s.Ports = manifest.Ports{{Published: 90}} }, team.RulePort},
		{func(_ *manifest.Stack, s *manifest.Service) { s.NetworkMode = "host" }, team.RulePort},
		{func(_ *manifest.Stack, s *manifest.Service) {
			s.Placement.Constraints = []string{"node.hostname==n2"}
		}, team.RuleNode},
	} {
		st, rule := stack("new", 1, c.change), ""
		for _, p := range checker(v, strict).CheckNames(st) {
			rule += p.Rule
		}
		if rule != c.rule {
			t.Errorf("case %d: got %q, want %q", i, rule, c.rule)
		}
		if problems := checker(v, sharing).CheckNames(st); len(problems) > 0 {
			t.Errorf("case %d, shared: %v", i, problems)
		}
	}
	// Without limits, a stack keeps another source's secret that it has, and no other stack gets it.
	b := team.NewChecker(v, team.Settings{}, "b", nil, nil)
	if old, added := b.CheckNames(stack("blog", 1, secret("shop/token"))),
		b.CheckNames(stack("new", 1, secret("shop/token"))); len(old) != 0 || len(added) != 1 {
		t.Errorf("the deployed stack has %v, and a new one %v", old, added)
	}
}

func TestKeptVolumesStayWithTheirSource(t *testing.T) {
	fork := state.Fork(cluster(t))
	kept := func(kind manifest.MountKind, name, stack string) state.Change {
		return state.Set(state.VolumeKey("n1", kind, name), state.Volume{Kind: kind, Name: name, Stack: stack, Node: "n1", Orphan: true})
	}
	if _, err := fork.Try(fork.View().At, []state.Item{{
		state.FormerOwners.Set("cache", "b"), kept(manifest.MountVolume, "cache_data", "cache"),
		state.Set("cache", state.Stack{Name: "cache", Source: "a"}), // it is blocked
		state.FormerOwners.Set("queue", "b"), kept(manifest.MountAnonymous, "queue/web.1/data", "queue"),
		state.FormerOwners.Set("own", "a#1"), kept(manifest.MountVolume, "own_data", "own"),
		kept(manifest.MountVolume, "blog_old", "blog"),
	}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		stack, volume, shared string
		isBlocked             bool
	}{
		{"cache", "cache_data", "", true},
		{"cache", "fresh", "", true},
		{"queue", "fresh", "", true},
		{"new", "cache_data", "", true},
		{"new", "blog_old", "", true},
		{"new", "cache_data", "cache_data", false},
		{"own", "own_data", "", false},
		{"new", "fresh", "", false},
	} {
		problems := checker(fork.View(), team.Limits{Volumes: []string{c.shared}}).CheckNames(
			stack(c.stack, 1, func(st *manifest.Stack, _ *manifest.Service) { st.Volumes = []manifest.Volume{{Name: c.volume}} }))
		if isBlocked := len(problems) == 1 && problems[0].Rule == team.RuleVolume; isBlocked != c.isBlocked || len(problems) > 1 {
			t.Errorf("%+v: got %v", c, problems)
		}
	}
}

func TestNomadPortsFitTheRange(t *testing.T) {
	job := stack("new", 1, func(st *manifest.Stack, s *manifest.Service) {
		st.Format, s.Ports = "nomad", manifest.Ports{{Published: 8080}, {Published: 8080, Protocol: "udp"}}
	})
	for text, want := range map[string]int{"8000-8099": 0, "8080/udp": 1, "9000": -1} {
		allowed, _ := manifest.ParsePortRange(text)
		limits := team.Limits{Ports: []manifest.PortRange{allowed}}
		got, notices := limits.NarrowPorts(*job)
		problems := checker(cluster(t), limits).CheckNames(&got)
		if want < 0 && (len(problems) != 1 || len(notices) != 0) || want >= 0 && (len(problems) != 0 || len(notices) != 1 ||
			!slices.Equal(got.Services[0].Ports, job.Services[0].Ports[want:want+1])) {
			t.Errorf("%s: got %v, %v, %v", text, got.Services[0].Ports, notices, problems)
		}
	}
}

func TestQuotaAdviceNamesTheKeysOfTheFormat(t *testing.T) {
	for format, want := range map[string]string{"": "concurrency: forbid", "nomad": "prohibit_overlap", "kubernetes": "concurrencyPolicy"} {
		st := stack("new", 1, func(st *manifest.Stack, s *manifest.Service) {
			st.Format, s.Schedule = format, &manifest.Schedule{Concurrency: manifest.ConcurrencyAllow}
		})
		got := checker(cluster(t), team.Limits{Quota: manifest.Quota{Tasks: 9}}).CheckQuota([]*manifest.Stack{st}, nil)["new"]
		if len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("%q: got %v", format, got)
		}
	}
}
