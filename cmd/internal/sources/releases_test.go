package sources

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// expectRevision syncs like `sync --wait --revision`. It wants a reason, a part of another error, or "".
func (c *ciTest) expectRevision(name, want string) {
	c.t.Helper()
	_, err := c.try(api.Operation{Kind: api.OpSync, Reason: api.RetriedSync, Revision: name})
	got := fmt.Sprint(err)
	if failure, ok := errors.AsType[*api.Error](err); ok {
		got += failure.Reason
	}
	if (err == nil) != (want == "") || !strings.Contains(got, want) {
		c.t.Errorf("--revision %s: got %s, want %q", name, got, want)
	}
}

const notFollowed = "does not follow"

func TestSyncWaitsForARevision(t *testing.T) {
	c := newCITest(t, usesCommit)
	first := c.repo.Tip("main")
	c.repo.Tag("start", first)
	c.repo.Set("refs/heads/topic", first)
	c.expectRevision(c.repo.Apply(repo.Change{Branch: "topic", Files: repo.Files{"README": "topic"}}), notFollowed)
	c.expectRevision("no-such-tag", notFollowed)

	own := c.pushWith("pending")
	c.expectRevision(own, catalog.SourceCheckPending)
	c.expectRevision(first[:8], "")
	c.expectRevision("start", "")
	later := c.pushWith("failure")
	c.expectRevision(own, catalog.SourceCheckPending)
	c.expectRevision(later, catalog.SourceCheckFailed)
	c.results.Store(own, "failure")
	c.expectRevision(own, catalog.SourceCheckFailed)
	c.results.Store(later, "pending")
	c.expectRevision(own, catalog.SourceCheckPending)
	c.results.Store(later, "success")
	c.expectRevision(own, "")
}

func taggedStack(more string) repo.Files {
	return repo.Files{"shop/compose.yaml": "services:\n  db: {image: 'db:v1.0.0', scale: 0}\n" +
		"  web:\n    image: app:${GITOPS_TAG}\n    scale: 0\n    " + more + "\n"}
}

// followTags deploys the tag v1.0.0 from a range.
func (c *ciTest) followTags(waitFor string) (commit string) {
	commit = c.repo.Commit("release", taggedStack(""))
	c.repo.Tag("v1.0.0", commit)
	_, err := c.change("tag-range wait-for", api.SourceSpec{TagRange: "^1", WaitFor: waitFor})
	c.check(err)
	return commit
}

func (c *ciTest) release(tag string, files repo.Files) string {
	commit := c.repo.Commit("release", files)
	c.repo.DeleteRef("refs/tags/" + tag)
	c.repo.Tag(tag, commit)
	c.expectSync("", commit)
	c.until("the deployment", func() bool {
		o := c.node.View().Stacks.Ref("shop").Value.Outcome
		return o.Revision.Commit == commit && o.Kind == state.Deployed
	})
	return commit
}

func (c *ciTest) applied(service string) (manifest.Revision, *manifest.Container) {
	v := c.node.View()
	applied := v.Stacks.Ref("shop").Value.Applied
	stack, _ := v.Rendered(applied.Release)
	return applied.Revision, stack.Service(service).Main()
}

func TestSyncWaitsForATag(t *testing.T) {
	c := newCITest(t, "")
	first := c.followTags("")
	c.repo.Tag("v0.9.0", first)
	c.repo.Tag("v2.0.0", first)
	c.expectRevision("v1.0.0", "")
	c.expectRevision("v0.9.0", "")
	c.expectRevision("v2.0.0", notFollowed)
	c.expectRevision(c.pushWith("success"), notFollowed)
}

func TestMovedTagIsANewImage(t *testing.T) {
	c := newCITest(t, "")
	c.expectSync("", c.followTags(""))
	if _, web := c.applied("web"); web.TagCommit != "" {
		t.Errorf("a new tag has moved to %s", web.TagCommit)
	}
	fix := c.release("v1.0.0", repo.Files{"code": "fixed"})
	c.operate(api.Operation{Kind: api.OpSync, Source: "apps", Force: true})
	_, db := c.applied("db")
	if _, web := c.applied("web"); web.TagCommit != fix || db.TagCommit != "" {
		t.Errorf("web has the commit %q, want %s; db has %q", web.TagCommit, fix, db.TagCommit)
	}
	c.expect(c.propose(forge.Maintainer, "topic", repo.Files{"README": "text"}), "success", "Nothing changes")
}

func TestRollbackTakesATag(t *testing.T) {
	c := newCITest(t, "")
	c.expectSync("", c.followTags(""))
	never := c.repo.Commit("never deployed", repo.Files{"code": "0"})
	c.repo.Tag("v0.5.0", never)
	c.release("v1.1.0", repo.Files{"code": "1"})
	redone := c.release("v1.1.0", repo.Files{"code": "2"})
	c.release("v1.2.0", repo.Files{"code": "3"})
	for _, want := range []manifest.Revision{{Ref: "v1.1.0", Commit: redone}, {Ref: "v0.5.0", Commit: never}} {
		for _, name := range []string{want.Ref, want.Short()} {
			c.operate(api.Operation{Kind: api.OpRollback, Stack: "shop", Revision: name})
			if rev, web := c.applied("web"); rev != want || !strings.HasSuffix(web.Image, ":"+want.Ref) {
				t.Errorf("rollback %s: it runs %s with %s", name, rev, web.Image)
			}
		}
	}
}

func TestTagSourceReviewsTheDefaultBranch(t *testing.T) {
	c := newCITest(t, "")
	c.expectSync("", c.followTags(""))
	c.repo.Commit("unreleased", idleStack("blog", ""))
	p := c.propose(forge.Maintainer, "topic", taggedStack("privileged: true"))
	c.expect(p, "fail", "baseline/privileged", "since the tag v1.0.0")
	plan, err := c.node.Host().Planner.PlanRevision(t.Context(), "apps", "refs/heads/topic")
	isPrivileged := func(p manifest.Problem) bool { return p.Rule == "baseline/privileged" }
	if err != nil || !slices.ContainsFunc(plan.Findings, isPrivileged) {
		t.Errorf("plan --revision: %+v, %v", plan, err)
	}

	c.push(p, taggedStack("hostname: new"))
	if body := c.expect(p, "success", "hostname", "blog"); strings.Contains(body, "app:v") {
		t.Errorf("the plan changes the image:\n%s", body)
	}
	c.repo.Set("refs/heads/main", p.Head)
	c.edit(p, func() { p.State, p.MergeID = "merged", p.Head })
	c.expect(p, "success", "Not released yet")
	c.release("v1.1.0", repo.Files{"code": "1"})
	c.expect(p, "success", "Deployed")
}

func TestTagSourceReviewsBeforeItsFirstTagHasPassed(t *testing.T) {
	c := newCITest(t, "")
	c.operate(api.Operation{Kind: api.OpSourceRemove, Source: "apps"})
	c.until("the removal", func() bool { return !c.node.View().Sources.Has("apps") })
	c.check(c.reviews.Tidy())
	c.repo.Tag("v1.0.0", c.repo.Commit("release", taggedStack("")))
	c.source.TagRange = "^1"
	c.addSource()
	c.expectSync(catalog.SourceCheckMissing, "")
	c.expect(c.propose(forge.Maintainer, "topic", taggedStack("privileged: true")), "fail", "baseline/privileged", "v1.0.0")
}

func TestTagSourceNeedsNoTokenThatWrites(t *testing.T) {
	c := newCITest(t, "")
	c.expectSync("", c.followTags(""))
	c.isReadOnly.Store(true)
	report, err := c.node.Host().Planner.TestSource(t.Context(), api.SourceSpec{Name: "apps"})
	if err != nil || !report.OK() || !strings.Contains(fmt.Sprint(report), "note: pull requests get no plan") {
		t.Errorf("source test: %+v, %v", report, err)
	}
	c.propose(forge.Maintainer, "topic", repo.Files{"README": "text"})
	c.until("a note", func() bool {
		return slices.ContainsFunc(c.node.Notices(c.node.View()), func(n api.Notice) bool {
			return n.ID == catalog.ForgeFailed && n.Severity == api.SeverityInfo
		})
	})
}

func TestMergeOfCodeGetsTheOutcomeOfItsTag(t *testing.T) {
	c := newCITest(t, "")
	c.expectSync("", c.followTags(""))
	p := c.propose(forge.Maintainer, "topic", repo.Files{"code": "1"})
	c.expect(p, "success", "Nothing changes")
	c.repo.Set("refs/heads/main", p.Head)
	c.edit(p, func() { p.State, p.MergeID = "merged", p.Head })
	c.release("v1.1.0", repo.Files{"README": "text"})
	c.expect(p, "success", "Deployed: apps")
}
