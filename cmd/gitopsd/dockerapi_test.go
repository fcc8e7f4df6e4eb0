package main

import (
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// No container runs in this test; it checks the accepted spec.
func TestDockerSocketFollowsPolicy(t *testing.T) {
	dir := t.TempDir()
	rules, apps := repo.New(t, filepath.Join(dir, "rules.git")), repo.New(t, filepath.Join(dir, "apps.git"))
	rules.Commit("exempt", repo.Files{
		"exemptions.yaml": "exemptions: [{rule: baseline/engine-sockets, stack: proxy, reason: x, until: 2090-01-31}]",
	})
	apps.Commit("proxy", repo.Files{
		"proxy/compose.yaml": "services: {proxy: {image: proxy:1, volumes: [/var/run/docker.sock:/s]}}",
	})
	node, _ := agent(t, filepath.Join(dir, "agent"))
	awaitKind := func(kind manifest.MountKind) {
		t.Helper()
		until(t, node, "the mount is a "+string(kind), func(v *state.View) bool {
			e, _ := v.Stacks.Get("proxy")
			stack, ok := v.Rendered(e.Value.Wanted.Release)
			return ok && e.Value.Wanted.Decision == state.DecisionAccepted &&
				stack.Services[0].Main().Mounts[0].Kind == kind
		})
	}
	add := func(s api.SourceSpec) { operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &s}) }
	add(api.SourceSpec{Name: "apps", URL: apps.Dir(), Yes: true})
	awaitKind(manifest.MountDockerAPI)
	add(api.SourceSpec{Name: "rules", URL: rules.Dir(), Policy: true})
	awaitKind(manifest.MountBind)
	rules.Commit("revoke", repo.Files{"exemptions.yaml": "exemptions: []"})
	awaitKind(manifest.MountDockerAPI)
}
