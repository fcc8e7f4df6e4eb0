package main

import (
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPolicyStaysWhileItsPathIsOmitted(t *testing.T) {
	dir := t.TempDir()
	rules := repo.New(t, filepath.Join(dir, "rules.git"))
	rules.Commit("two policies", repo.Files{
		"strict/names.rego": "# METADATA\n# title: No test services\n# custom:\n#   way_out: Rename it.\npackage custom.names\n\n" +
			`deny contains {"service": s.name, "message": "It is a test."} if { some s in input.stack.services; s.name == "test" }`,
		"exemptions.yaml": "exemptions: [{rule: baseline/privileged, stack: shop, reason: x, until: 2090-01-31}]",
	})
	node, stop := agent(t, filepath.Join(dir, "agent"))
	synced := func() state.Source {
		operate(t, node, api.Operation{Kind: api.OpSync, Source: "rules"})
		return node.View().Sources.Ref("rules").Value
	}
	add := func(path string) state.Source {
		spec := api.SourceSpec{Name: "rules", URL: rules.Dir(), Path: path, Policy: true}
		operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &spec})
		return synced()
	}
	strict := add("strict").PolicyHash
	if held := add(""); held.PolicyHash != strict || len(held.Waiting) == 0 {
		t.Fatalf("without its path, the source is %+v", held)
	}
	stop()
	node, _ = agent(t, filepath.Join(dir, "agent"))
	apps := repo.New(t, filepath.Join(dir, "apps.git"))
	apps.Commit("shop", repo.Files{"shop/compose.yaml": "services: {web: {image: web:1, privileged: true}}"})
	operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "apps", URL: apps.Dir(), Yes: true}})
	awaitDecision := func(want state.Decision) {
		t.Helper()
		until(t, node, "shop is "+string(want), func(v *state.View) bool {
			e, _ := v.Stacks.Get("shop")
			return e.Value.Wanted.Decision == want
		})
	}
	awaitDecision(state.DecisionBlocked)
	synced()
	operate(t, node, api.Operation{Kind: api.OpApprove, Source: "rules"})
	awaitDecision(state.DecisionAccepted)
}

func TestInstallNamesTheSourceFlagsThatItIgnores(t *testing.T) {
	source := api.SourceStatus{URL: "https://git.test/r", Branch: "production"}
	for _, c := range [][3]string{
		{"branch", "production", ""},
		{"yes", "true", ""},
		{"branch", "main", "--branch main"},
		{"token-file", "/root/new token", "--token-file '/root/new token'"},
		{"source", "https://u:secret@git.test/r", "--url 'https://u:***@git.test/r'"},
	} {
		settings := map[string]string{variableName("source"): source.URL}
		settings[variableName(c[0])] = c[1]
		if got := differingSourceFlags(source, settings); got != c[2] {
			t.Errorf("--%s %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}
