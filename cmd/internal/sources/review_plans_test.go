package sources

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func newGitHubTest(t *testing.T, files repo.Files) *forgeTest {
	return newForgeTest(t, api.ForgeSpec{Kind: "github", Previews: api.PreviewSpec{Max: 1}}, files)
}

func (f *forgeTest) awaitDeployed(stack string) {
	f.t.Helper()
	f.until(stack+" to be deployed", func() bool {
		e, _ := f.node.View().Stacks.Get(stack)
		return e.Value.Outcome.Kind == state.Deployed && e.Value.Outcome.Release == e.Value.Wanted.Release
	})
}

// squash commits files to the base as the merge of a pull request.
func (f *forgeTest) squash(p *forge.Pull, files repo.Files) {
	merge := f.commit(files)
	f.edit(p, func() { p.State, p.MergeID = "merged", merge })
}

func (f *forgeTest) commitRemoval(name string, files repo.Files) string {
	defer f.operate(api.Operation{Kind: api.OpSync, Source: "apps"})
	return f.repo.Apply(repo.Change{Branch: "main", Files: files, Delete: []string{name}})
}

func threeStacks(settings string) repo.Files {
	files := repo.Files{"gitops.yaml": settings}
	for _, name := range []string{"blog", "shop", "wiki"} {
		files[name+"/compose.yaml"] = idleStack(name, "")[name+"/compose.yaml"]
	}
	return files
}

func TestPlanShowsWhatASettingRemoves(t *testing.T) {
	f := newGitHubTest(t, threeStacks("prune: {enabled: false}"))
	f.awaitDeployed("wiki")
	p := f.propose(forge.Maintainer, "remove", repo.Files{"README": "text"})
	f.edit(p, func() { p.Head = f.repo.Apply(repo.Change{Branch: p.Branch, Delete: []string{"wiki/compose.yaml"}}) })
	merge := f.commitRemoval("wiki/compose.yaml", nil)
	f.edit(p, func() { p.State, p.MergeID = "merged", merge })
	f.expect(p, "success Kept", "⚠️ Kept", "pruning is off")

	settings := repo.Files{"gitops.yaml": "prune: {enabled: true}"}
	p = f.propose(forge.Maintainer, "prune", settings)
	f.expect(p, "success Warning: Removes stack wiki", "⚠️ **Removes stack wiki**")
	f.squash(p, settings)
	f.expect(p, "success Removed", "Removes stack wiki")
}

func TestPlanShowsTheHeldChangesThatAMergeReleases(t *testing.T) {
	f := newGitHubTest(t, threeStacks("prune: {budget: 10}"))
	f.awaitDeployed("wiki")
	f.commitRemoval("wiki/compose.yaml", nil)
	body := f.expect(f.propose(forge.Maintainer, "text", repo.Files{"README": "text"}), "success", "approval required")
	if strings.Contains(body, "Removes") {
		t.Errorf("an unrelated plan has the steps of its base:\n%s", body)
	}
	f.expect(f.propose(forge.Maintainer, "budget", repo.Files{"gitops.yaml": "prune: {budget: 90}"}),
		"success Warning: Removes stack wiki")
}

func TestBranchInTheRepositoryNeedsNoLabel(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		p := f.propose(forge.Visitor, "renovate/app", idleStack("shop", "init: true")) // the forge says it cannot write
		f.edit(p, func() { p.IsFork = false })
		f.expect(p, "success", "init")
		f.push(p, idleStack("shop", "tty: true"))
		f.expect(p, "success", "tty")
	})
}

func TestUnplannedRebaseReportsAllItsCommits(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		base := f.repo.Tip("main")
		f.repo.Commit("first", idleStack("shop", "network_mode: host"))
		last := f.repo.Commit("last", repo.Files{"README": "text"})
		f.Lock()
		p := f.Open(forge.Maintainer, "topic", last)
		p.State, p.MergeID, p.Base = "merged", last, base
		f.Unlock()
		// Only the first two polls after the base has moved look for merges, so the forge must know of it by then.
		f.operate(api.Operation{Kind: api.OpSync, Source: "apps"})
		f.expect(p, "fail", "Blocked")
	})
}

func TestMergeThatNeverRanIsSuperseded(t *testing.T) {
	f := newGitHubTest(t, threeStacks("stacks: [{name: shop, approval: required}]"))
	f.operate(api.Operation{Kind: api.OpApprove, Stack: "shop"})
	f.awaitDeployed("shop")
	p := f.propose(forge.Maintainer, "topic", idleStack("shop", "init: true"))
	f.expect(p, "success Verdict: approval required", "init")
	f.squash(p, idleStack("shop", "init: true"))
	f.expect(p, "pending", "Awaiting approval")
	revert := f.propose(forge.Maintainer, "revert", idleStack("shop", ""))
	f.squash(revert, idleStack("shop", ""))
	f.expect(p, "success Superseded", "⚠️ Superseded")
	f.expect(revert, "success Already running")
}

func TestPlanFollowsSuspension(t *testing.T) {
	f := newGitHubTest(t, idleStack("shop", ""))
	f.awaitDeployed("shop")
	f.operate(api.Operation{Kind: api.OpSuspend, Stack: "shop"})
	p := f.propose(forge.Maintainer, "topic", idleStack("shop", "init: true"))
	f.expect(p, "success Verdict: allowed, but on hold", "suspended", "init")
	f.operate(api.Operation{Kind: api.OpResume, Stack: "shop"})
	f.expect(p, "success Verdict: allowed. 1 to replace.", "init")
}

func TestSquashKeepsTheReviewedPlanAndItsFileDiff(t *testing.T) {
	files := idleStack("shop", "volumes: [./app.conf:/app.conf:ro]")
	files["shop/app.conf"] = "port 80\npassword hunter2\n"
	f := newGitHubTest(t, files)
	f.awaitDeployed("shop")
	change := repo.Files{"shop/app.conf": "port 81\npassword hunter3\n"}
	p := f.propose(forge.Maintainer, "topic", change)
	const diff = "```diff\n=== app.conf\n@@ -1 +1 @@\n-port 80\n-password ***\n+port 81\n+password ***\n```"
	f.expect(p, "success", diff)
	merge := f.commit(change) // the forge still lists it as open
	f.expect(p, "success", diff, "before the base branch got these changes")
	f.edit(p, func() { p.State, p.MergeID = "merged", merge })
	f.expect(p, "success Deployed", diff)
}

func TestPreviewNamesItsMissingValuesAndIgnoresEncryptedOnes(t *testing.T) {
	encrypted, err := os.ReadFile("../../../sync/internal/sops/testdata/encrypted/app.env")
	if err != nil {
		t.Fatal(err)
	}
	name := regexp.MustCompile(`(?m)^(\w+)=ENC`).FindStringSubmatch(string(encrypted))[1]
	f := newGitHubTest(t, idleStack("blog", ""))
	files := idleStack("shop", fmt.Sprintf(`environment: {A: "${%s}"}
    secrets: [api, file]
secrets: {api: {external: true}, file: {file: ./.env}}`, name))
	files["shop/.env"] = string(encrypted)
	p := f.propose(forge.Maintainer, "topic", files)
	f.label(p, forge.Maintainer, "gitopsd-preview")
	f.expect(p, "fail", "✅ Deployed", "empty string: "+strings.ReplaceAll(name, "_", "&#95;"),
		"var set --source apps --stack shop --preview", "secret set apps.preview/api", "secret set apps.preview/shop.file")
	f.operate(api.SetVariables.With(api.Operation{}, manifest.VariableSet{
		VariableScope: manifest.VariableScope{Source: "apps", Stack: "shop", Preview: true},
		Variables:     []manifest.Variable{{Name: name, Value: "preview"}},
	}))
	f.until("the variable to be set", func() bool { return !strings.Contains(p.Comments[0].Body, "empty string") })
}

func TestSourceTestChecksThatUpdatesCanBePushed(t *testing.T) {
	f := newGitHubTest(t, idleStack("shop", ""))
	f.Lock()
	f.CannotPush = true
	f.Unlock()
	for _, wantOK := range []bool{true, false} {
		report, err := f.node.Host().Planner.TestSource(t.Context(), f.source)
		if err != nil || report.OK() != wantOK || !strings.Contains(fmt.Sprint(report), "image updates") {
			t.Errorf("got %+v, %v", report, err)
		}
		f.commit(repo.Files{"gitops.yaml": "imageUpdates: [{stack: shop, service: web, semver: '1'}]"})
	}
}
