package routes_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func routedStack(name, network string, outcome state.OutcomeKind) []state.Change {
	networks := []manifest.Network{{Name: network}}
	return []state.Change{
		state.Set(name, state.Stack{Name: name, Applied: &state.Applied{Release: name}, Outcome: state.Outcome{Kind: outcome}}),
		state.Set(name, state.Release{Stack: manifest.Stack{Networks: networks}, Services: map[string]string{"web": name}}),
		state.Set(name, state.Spec{Service: manifest.Service{Name: "web", Routes: []manifest.Route{{}}}}),
		state.Set(name+"/web", state.Service{Target: name}),
	}
}

func TestWatchedFrontendsGrowLinearly(t *testing.T) {
	allocations := func(stacks int) float64 {
		changes := slices.Concat(
			routedStack("api", "shop", ""), routedStack("front", "shop", state.Deployed),
			routedStack("left", "pair", ""), routedStack("right", "pair", ""), routedStack("wiki", "wiki", state.Deployed))
		for i := range stacks {
			changes = append(changes, routedStack(fmt.Sprint("app", i), fmt.Sprint("app", i), "")...)
		}
		v, index := statetest.View(changes...), routes.Index{}
		return testing.AllocsPerRun(1, func() {
			if got := index.WatchedFrontends(v); !slices.Equal(got, []string{"front", "left", "right"}) {
				t.Errorf("the watched frontends are %v", got)
			}
		})
	}
	if small, large := allocations(30), allocations(300); large > 15*small {
		t.Errorf("%.0f allocations with 30 stacks, and %.0f with 300", small, large)
	}
}
