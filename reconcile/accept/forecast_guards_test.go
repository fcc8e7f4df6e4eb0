package accept_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestPlanWarnsOfDroppedProtections(t *testing.T) {
	guarded := manifest.Route{Host: "shop.test", Port: 80, AllowFrom: []string{"10.0.0.0/8"}, BasicAuth: "users"}
	for setting, edit := range map[string]func(*manifest.Service){
		"checkpoint": func(s *manifest.Service) { s.SkipsCheckpoints = true },
		"allowFrom":  func(s *manifest.Service) { s.Routes[0].AllowFrom = nil },
		"the login":  func(s *manifest.Service) { s.Routes[0].BasicAuth = "" },
		"tls":        func(s *manifest.Service) { s.Routes[0].TLS.Mode = manifest.TLSOff },
	} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web web:1")
		svc := w.View().Services.Ref("shop/web").Value
		spec := w.View().Specs.Ref(svc.Target).Value
		spec.Service.Routes = []manifest.Route{guarded}
		svc.Target = manifest.Hash(&spec.Service)
		w.Put(state.Set(svc.Target, spec), state.Set("shop/web", svc))

		in := w.ReadRevision("apps", "shop\n web web:2")
		next := in.Bundle.Stacks[0].Service("web")
		next.Routes = []manifest.Route{guarded}
		edit(next)
		if got := printPlan(w, in); strings.Count(got, "Loosens") != 1 || !strings.Contains(got, "Loosens "+setting+" of shop/web") {
			t.Errorf("want one warning for %s:\n%s", setting, got)
		}
	}
}

func TestPlanHasTheChangesOfABlockedStack(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web web:1\n api api:1")
	in := w.ReadRevision("apps", "shop\n web web:2\n api api:1")
	blocked := api.PreviewOf(w.View(), in.Bundle, []plan.Step{{Action: plan.ActBlock, Stack: "shop"}}).Blocked
	if len(blocked) != 1 || len(blocked[0].Fields) != 1 || blocked[0].Fields[0].Path != "containers[web].image" {
		t.Errorf("got %+v", blocked)
	}
}

func TestEmptyPlanNamesStoredVariables(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web web:1")
	w.Put(state.VariableListings.Set("apps", manifest.VariableSet{
		Source:    "apps",
		Variables: []manifest.Variable{{Name: "TAG", Value: "1", Plain: true}, {Name: "PASSWORD"}},
	}))
	const note = "override any value in Git: TAG."
	if got := printPlan(w, w.ReadRevision("apps", "shop\n web web:1")); !strings.Contains(got, note) {
		t.Errorf("the plan lacks the note:\n%s", got)
	}
	if got := printPlan(w, w.ReadRevision("apps", "shop\n web web:2")); strings.Contains(got, note) {
		t.Errorf("a plan with steps has the note:\n%s", got)
	}
}
