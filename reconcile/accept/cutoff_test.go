package accept_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// policySite is a revision in which a service of shop calls the Service db of store.
type policySite struct {
	caller          string // its line in the scenario; empty for the default
	ingress, egress *manifest.AllowList
}

func (s policySite) intake(t *testing.T, commit int) accept.Intake {
	if s.caller == "" {
		s.caller = "app app:1 env.DB_HOST=db:5432"
	}
	text := "shop\n  " + s.caller + " net=site@site\nstore\n  pg db:1 net=site@site\n" + world.IdleStacks
	in, err := scenario.Intake("fleet", fmt.Sprint("c", commit), text)
	if err != nil {
		t.Fatal(err)
	}
	for i := range in.Bundle.Stacks {
		switch stack := &in.Bundle.Stacks[i]; {
		case stack.Name == "store":
			ports := []manifest.FrontendPort{{Port: 5432, Target: 5432, Protocol: "tcp"}}
			stack.Services[0].Frontends = []manifest.Frontend{{Name: "db.store.svc.cluster.local", Ports: ports}}
			if s.ingress != nil {
				stack.Services[0].Allow = &manifest.Allow{Ingress: s.ingress}
			}
		case stack.Name == "shop" && s.egress != nil:
			stack.Services[0].Allow = &manifest.Allow{Egress: s.egress}
		}
	}
	return in
}

func TestPlanWarnsOfACallerThatAPolicyCutsOff(t *testing.T) {
	admit := func(service string, port uint16) *manifest.AllowList {
		ports := []manifest.PortRange{{First: port, Last: port, Protocol: "tcp"}}
		return &manifest.AllowList{Rules: []manifest.AllowRule{{Service: service, Ports: ports}}}
	}
	nobody := &manifest.AllowList{}
	everybody := &manifest.AllowList{Rules: []manifest.AllowRule{{CIDR: "0.0.0.0/0"}}}
	open, allowed, denied := policySite{}, policySite{ingress: admit("shop/app", 5432)}, policySite{ingress: nobody}
	for name, c := range map[string]struct {
		commits []policySite
		inPlan  bool // of the last commit
	}{
		"a default deny":       {[]policySite{open, denied}, true},
		"the rule is lost":     {[]policySite{allowed, denied}, true},
		"a wrong port":         {[]policySite{allowed, {ingress: admit("shop/app", 5433)}}, true},
		"the caller's egress":  {[]policySite{open, {egress: nobody}}, true},
		"a renamed caller":     {[]policySite{allowed, {"web app:1 env.DB_HOST=db", allowed.ingress, nil}}, true},
		"a repair that fails":  {[]policySite{open, {egress: nobody}, {egress: admit("store/pg", 1)}}, false},
		"a correct rule":       {[]policySite{open, allowed}, false},
		"a rule for a network": {[]policySite{open, {ingress: everybody, egress: everybody}}, false},
		"denied all along":     {[]policySite{denied, {ingress: admit("shop/other", 5432)}}, false},
		"no mention":           {[]policySite{allowed, {"app app:1", nobody, nil}}, false},
		"a revert":             {[]policySite{allowed, denied, allowed}, false},
		"the caller changes":   {[]policySite{allowed, denied, {"app app:2 env.DB_HOST=db", nobody, nil}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w, run := world.ThreeNodes(t)
			var plan plan.Plan
			for i, site := range c.commits {
				var err error
				if plan, err = decide.Forecast(w.View(), site.intake(t, i+1), w.Time()); err != nil {
					t.Fatal(err)
				}
				w.Accept(site.intake(t, i+1))
				run("settle", "")
			}
			var warnings []string
			for _, step := range plan.Steps {
				for _, why := range step.Warnings {
					warnings = append(warnings, why.Message)
				}
			}
			isCutoff := func(text string) bool {
				return strings.Contains(text, "network policy") && strings.Contains(text, "variable DB_HOST")
			}
			if got := slices.ContainsFunc(warnings, isCutoff); got != c.inPlan {
				t.Errorf("a warning in the plan: %t, want %t; %q", got, c.inPlan, warnings)
			}
		})
	}
}
