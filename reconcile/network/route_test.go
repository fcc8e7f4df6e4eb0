package network_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRouteClaims(t *testing.T) {
	for _, c := range []struct{ deployed, source, next, blocked string }{
		{"old=a.test", "fleet", "new=a.test old=a.test", catalog.RouteConflict},
		{"old", "fleet", "first=a.test new=a.test old", catalog.RouteConflict},
		{"old=a.test", "fleet", "new=a.test/api old=a.test", ""},
		{"old=a.test", "fleet", "new=a.test old", ""},
		{"old=a.test", "other", "new=a.test/api", catalog.RouteConflict},
		{"old=*.a.test", "other", "new=x.a.test", catalog.RouteConflict},
		{"old=*.a.test/api", "other", "new=x.a.test", catalog.RouteConflict},
		{"old=*.a.test/api", "other", "new=x.a.test/app", ""},
		{"old=a.test/api", "other", "new=a.test/apis", ""},
		{"old=443", "other", "new=a.test", catalog.RoutePort},
		{"old=a.test", "other", "new=443", catalog.RoutePort},
		{"old=443", "fleet", "new=a.test old", ""},
	} {
		w := world.OneNode(t)
		w.Put(state.Set("other", state.Source{Name: "other", Yes: true}))
		w.DeployRouted("fleet", world.RoutedStacks(c.deployed))
		w.DeployRouted(c.source, world.RoutedStacks(c.next))
		got := append(w.View().Stacks.Ref("new").Value.Wanted.Reasons, state.Reason{})[0]
		if got.ID != c.blocked || (got.ID != "" && !strings.HasPrefix(got.Message, "compose.yaml:7: ")) {
			t.Errorf("%+v: got %v", c, got)
		}
		if old := w.View().Stacks.Ref("old").Value.Wanted; old.Decision != state.DecisionAccepted {
			t.Errorf("%+v: the owner is %v", c, old.Reasons)
		}
	}
}

func TestRouteToTheIngressPortIsBlocked(t *testing.T) {
	stack := &world.RoutedStacks("shop=a.test")[0]
	stack.Services[0].NetworkMode = "host"
	why := routes.NewClaims(statetest.New().View(), nil).Check("fleet", stack)
	if why == nil || why.ID != catalog.RoutePort {
		t.Errorf("got %v, want %s", why, catalog.RoutePort)
	}
}

func TestPlanShowsRoutes(t *testing.T) {
	w := world.OneNode(t)
	plan, err := decide.Preview(w.View(), w.RoutedIntake("fleet", world.RoutedStacks("shop=a.test/api")), w.Time())
	if err != nil || !strings.Contains(fmt.Sprint(plan.Steps), "at https://a.test/api") {
		t.Errorf("got %v, %v", plan.Steps, err)
	}
}

func TestWeightIsIndependentOfReplicas(t *testing.T) {
	for _, replicas := range []int{1, 2, 5} {
		for _, weight := range []int{10, 90} {
			w := world.OneNode(t)
			for _, image := range []string{"web:1", "web:2"} {
				stacks := world.RoutedStacks("shop=a.test")
				spec := &stacks[0].Services[0]
				spec.Replicas, spec.Main().Image = replicas, image
				spec.Canary = []manifest.CanaryStep{{Weight: weight}, {Promote: true}}
				w.DeployRouted("fleet", stacks)
			}
			s := endpoints.Find(w.View(), endpoints.Observer{}, "shop/web")
			count := func() (canary, stable int) {
				ready := endpoints.Ready(endpoints.Find(w.View(), endpoints.Observer{}, s.Key).Tasks)
				stable = len(slices.DeleteFunc(ready, func(t endpoints.Task) bool { return t.Spec == s.Target }))
				return len(ready) - stable, stable
			}
			canary, stable := count()
			if got, _ := rollout.Share(s.Service, s.Manifest, canary, stable); got != weight {
				t.Errorf("%d replicas: %d canary and %d stable tasks give %d%%", replicas, canary, stable, got)
			}
			if w.Status("shop"); !strings.Contains(w.Out.String(), fmt.Sprintf("with %d%% of the requests", weight)) {
				t.Errorf("the status lacks the share:\n%s", w.Out.String())
			}
			promoted := *s.Service
			rollout.Promote(&promoted, s.Manifest, true, w.Now)
			w.Put(state.Set(s.Key, promoted))
			w.Rest(func(*state.View) {
				if canary, stable := count(); canary+stable == 0 {
					t.Errorf("%d replicas: no task serves during the promotion", replicas)
				}
			})
			if canary, stable := count(); canary != replicas || stable != 0 {
				t.Errorf("%d replicas ended with %d new and %d old tasks", replicas, canary, stable)
			}
		}
	}
}

func TestTooLittleTrafficNeverPasses(t *testing.T) {
	metric := manifest.Metric{Traffic: "p99", Count: 2, InconclusiveLimit: 9}
	spec := &manifest.Service{Canary: []manifest.CanaryStep{{Analysis: []manifest.Metric{metric}}}}
	if text, waits := rollout.Analysis(state.Service{Metrics: []state.Metric{{Inconclusive: 2}}}, spec); !waits {
		t.Errorf("the rollout continues: %s", text)
	}
}

// A rollback that renames a service keeps the route on the old name until the new one is ready.
func TestRouteFollowsARollback(t *testing.T) {
	for _, names := range [][]string{{"a", "b"}, {"b", "a"}} { // equal ranks fall back to name order
		w := world.OneNode(t)
		for _, name := range names {
			stacks := world.RoutedStacks("shop=a.test two three") // keeps the rename within the prune budget
			spec := &stacks[0].Services[0]
			spec.Name, spec.Containers[0].Name = name, name
			w.DeployRouted("fleet", stacks)
		}
		stack := w.View().Stacks.Ref("shop").Value
		target, found := operate.RollbackTarget(w.View(), stack, "")
		if !found {
			t.Fatalf("no rollback target in %v", stack.History)
		}
		to := state.Applied{Revision: target.Revision, Release: target.Release}
		changes := operate.RollBackStack(w.View(), &stack, to, "rolled back", w.Now)
		w.Put(append(changes, state.Set("shop", stack))...)

		var served []string // while both services have the route
		w.Rest(func(v *state.View) {
			all := routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v))
			for _, r := range all {
				if len(all) == 2 && r.ShadowedBy == "" {
					served = append(served, r.Service.Manifest.Name)
					if len(endpoints.Ready(r.Service.Tasks)) == 0 {
						t.Errorf("%v: %s serves the route without a ready task", names, r.Service.Key)
					}
				}
			}
		})
		if got, want := slices.Compact(served), []string{names[1], names[0]}; !slices.Equal(got, want) {
			t.Errorf("the route was served by %v, want %v", got, want)
		}
	}
}

// Origins without a stack are garbage-collected, and a large plan spans several log entries.
func TestRouteOriginsFollowTheirStack(t *testing.T) {
	w := world.OneNode(t)
	for _, item := range accept.Revision(w.View(), w.RoutedIntake("fleet", world.RoutedStacks("shop=a.test"))).Items {
		w.Put(item...)
		if _, ok := routes.Origins.Get(w.View(), "shop"); ok && w.View().Stacks.Ref("shop") == nil {
			t.Fatal("the origins are stored before their stack")
		}
	}
	if e, _ := routes.Origins.Get(w.View(), "shop"); e.Value["https://a.test"].Line != 7 {
		t.Errorf("got the origins %v", e.Value)
	}
}
