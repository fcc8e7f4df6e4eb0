package network_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// splitStacks gives the stack shop a service with a route to a.test for each word NAME=WEIGHT.
func splitStacks(text string) []manifest.Stack {
	stacks := world.RoutedStacks("shop two three four") // keeps removals within the prune budget
	stacks[0].Services = nil
	for word := range strings.FieldsSeq(text) {
		name, weight, _ := strings.Cut(word, "=")
		spec := world.RoutedStacks("shop=a.test")[0].Services[0]
		spec.Name = name
		spec.Containers[0].Name = name
		spec.Routes[0].Weight, _ = strconv.Atoi(weight)
		stacks[0].Services = append(stacks[0].Services, spec)
	}
	return stacks
}

// servingRoutes lists the routes that get requests, as NAME=WEIGHT.
func servingRoutes(v *state.View) string {
	var words []string
	for _, r := range routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v)) {
		if r.ShadowedBy == "" && r.Service.CanAnswer() {
			words = append(words, fmt.Sprint(r.Service.Manifest.Name, "=", r.Weight))
		}
	}
	return strings.Join(words, " ")
}

func TestSplitChangesWithoutAGap(t *testing.T) {
	for _, want := range [][]string{
		{"a=0", "a=90", "a=90 b=10"},
		{"a=90 b=10", "a=50 b=50"},
		{"a=90 b=10", "b=0"},
		{"a=90 b=10", "a=90 b=10 c=90", "b=10 c=90"},
		{"z=0", "a=90 b=10"},
	} {
		w := world.OneNode(t)
		w.DeployRouted("fleet", splitStacks(want[0]))
		w.Propose(accept.Revision(w.View(), w.RoutedIntake("fleet", splitStacks(want[len(want)-1]))))
		got := []string{servingRoutes(w.View())}
		w.Rest(func(v *state.View) { got = append(got, servingRoutes(v)) })
		if got = slices.Compact(got); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestWeightChangesInPlace(t *testing.T) {
	w := world.OneNode(t)
	tasks := map[string]bool{}
	for _, text := range []string{"a=90 b=10", "a=50 b=50"} {
		stacks := splitStacks(text)[:1]
		stacks[0].Services[1].Canary = []manifest.CanaryStep{{Weight: 10}, {Promote: true}}
		w.DeployRouted("fleet", stacks)
		for id := range w.View().Tasks.All() {
			tasks[id] = true
		}
	}
	if outcome := w.View().Stacks.Ref("shop").Value.Outcome; outcome.Kind != state.Deployed || len(tasks) != 2 {
		t.Errorf("got %+v with the tasks %v", outcome, tasks)
	}
}

func TestFailedUpdateRestoresAllWeights(t *testing.T) {
	w := world.OneNode(t)
	w.DeployRouted("fleet", splitStacks("a=90 b=10"))
	stacks := splitStacks("a=10 b=90")
	failing := &stacks[0].Services[1]
	failing.Main().Image = "crash:2"
	failing.Update.FailureAction = manifest.ActionRollback
	w.DeployRouted("fleet", stacks)
	if got := servingRoutes(w.View()); got != "a=90 b=10" {
		t.Errorf("got %s after %+v", got, w.View().Stacks.Ref("shop").Value.Outcome)
	}
}

func TestSplitsWaitForOlderNodes(t *testing.T) {
	for _, r := range []manifest.Route{
		{Host: "a.test", Weight: 1},
		{Host: "a.test", Retry: &manifest.Retry{All5xx: true}},
		{Internal: true, Frontend: "api", FrontendPort: 80},
	} {
		w := world.OneNode(t)
		stacks := world.RoutedStacks("shop")
		stacks[0].Services[0].Routes = []manifest.Route{r}
		intake := w.RoutedIntake("fleet", stacks)
		intake.Format = 12
		w.Propose(accept.Revision(w.View(), intake))
		if wanted := w.View().Stacks.Ref("shop").Value.Wanted; wanted.Decision != state.DecisionBlocked {
			t.Errorf("%s: got %+v", manifest.Canonical(r), wanted)
		}
	}
}

func TestFailedUpdateRestoresAllAccessRules(t *testing.T) {
	for name, restrict := range map[string]func(*manifest.Route){
		"allowFrom": func(r *manifest.Route) { r.AllowFrom = []string{"10.9.9.0/24"} },
		"rateLimit": func(r *manifest.Route) { r.RateLimit.Requests = 1 },
	} {
		w := world.OneNode(t)
		w.DeployRouted("fleet", splitStacks("a=90 b=10"))
		stacks := splitStacks("a=90 b=10")
		for i := range stacks[0].Services {
			restrict(&stacks[0].Services[i].Routes[0])
		}
		failing := &stacks[0].Services[1]
		failing.Main().Image = "crash:2"
		failing.Update.FailureAction = manifest.ActionRollback
		for _, image := range []string{stacks[0].Services[0].Main().Image, "next:2"} { // a later commit keeps the failure
			stacks[0].Services[0].Main().Image = image
			w.DeployRouted("fleet", stacks)
			rules := map[string]bool{}
			for _, r := range routes.List(w.View(), endpoints.Observer{}, new(routes.Index).Services(w.View())) {
				rules[r.AccessHash()] = true
			}
			if len(rules) != 1 {
				t.Errorf("%s with %s: the split has %d access rules", name, image, len(rules))
			}
		}
	}
}
