package sources

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ciTest is a source that waits for the check "build", which is a commit status on GitHub.
type ciTest struct {
	*forgeTest
	results  sync.Map     // by commit
	failure  atomic.Int32 // the status code of all requests for checks, if set
	requests atomic.Int32

	isReadOnly atomic.Bool // the token cannot write
}

func newCITest(t *testing.T, line string) *ciTest {
	c := &ciTest{forgeTest: newForgeTest(t, api.ForgeSpec{Kind: "github"}, idleStack("shop", line))}
	upstream, _ := url.Parse(strings.TrimSuffix(c.source.URL, "/o/r.git"))
	mux := http.NewServeMux()
	proxy := httputil.NewSingleHostReverseProxy(upstream)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if c.isReadOnly.Load() && r.Method != http.MethodGet {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /api/v3/repos/o/r/commits/{sha}/{kind}", func(w http.ResponseWriter, r *http.Request) {
		c.requests.Add(1)
		switch result, ok := c.results.Load(r.PathValue("sha")); {
		case c.failure.Load() != 0:
			w.WriteHeader(int(c.failure.Load()))
		case r.PathValue("kind") == "check-runs":
			fmt.Fprint(w, `{"check_runs": [{"name": "lint", "conclusion": "success"}]}`)
		case ok:
			fmt.Fprintf(w, `[{"context": "build", "state": %q}]`, result)
		default:
			fmt.Fprint(w, "[]")
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	c.source.Forge.API = server.URL + "/api/v3"
	c.source.WaitFor = "build"
	c.addSource()
	return c
}

const usesCommit = "labels: {commit: '${GITOPS_COMMIT}', tag: '${GITOPS_TAG:-}', value: '${VALUE:-}'}"

func (c *ciTest) try(op api.Operation) (api.Result, error) {
	op.ID = api.NewRequestID()
	op.Source = "apps"
	return c.node.Operate(c.t.Context(), op)
}

func (c *ciTest) change(flags string, values api.SourceSpec) (api.Result, error) {
	return c.try(api.SetSource.With(api.Operation{}, api.SourceChange{Settings: strings.Fields(flags), Values: values}))
}

func (c *ciTest) pushWith(result string) string {
	commit := c.repo.Commit("change", repo.Files{"README": c.repo.Tip("main")})
	c.results.Store(commit, result)
	return commit
}

func (c *ciTest) stored() state.Source { return c.node.View().Sources.Ref("apps").Value }

func (c *ciTest) label(name string) string {
	v := c.node.View()
	stack, _ := v.Rendered(v.Stacks.Ref("shop").Value.Wanted.Release)
	return stack.Services[0].Main().Labels[name]
}

// expectSync syncs like `sync --wait`, and checks why that has not ended and which commit is accepted.
func (c *ciTest) expectSync(reason, accepted string) {
	c.t.Helper()
	_, err := c.try(api.Operation{Kind: api.OpSync, Reason: api.RetriedSync})
	if failure, ok := errors.AsType[*api.Error](err); ok && failure.Reason != reason || !ok && (err != nil || reason != "") {
		c.t.Fatalf("sync: got %v, want the reason %q", err, reason)
	}
	if s := c.stored(); s.Accepted.Commit != accepted || s.Trouble != nil {
		c.t.Fatalf("got %+v, want %s to be accepted", s, accepted)
	}
}

func (c *ciTest) expectConcern(severity api.Severity) {
	c.t.Helper()
	var got api.Severity
	for _, concern := range api.Concerns(api.GatherEvidence(c.node.View(), c.node)) {
		if concern.Kind == api.ConcernSource {
			got += concern.Severity
		}
	}
	if got != severity {
		c.t.Errorf("the source's concern has the severity %q, want %q", got, severity)
	}
}

func TestCommitWaitsForItsCheck(t *testing.T) {
	c := newCITest(t, usesCommit)
	first := c.repo.Tip("main")
	c.expectSync("", first)
	if n := c.requests.Load(); n != 2 { // those of `source add`
		t.Errorf("%d requests while nothing waits", n)
	}
	next := c.repo.Commit("next", repo.Files{"README": "next"})
	c.expectSync(catalog.SourceCheckMissing, first)
	c.results.Store(next, "pending")
	c.expectSync(catalog.SourceCheckPending, first)
	c.expectConcern(api.SeverityInfo)
	if res, err := c.try(api.Operation{Kind: api.OpSync}); err != nil || !strings.Contains(res.Message, next[:8]) {
		t.Errorf("a sync that does not wait: %+v, %v", res, err)
	}

	c.results.Store(next, "failure")
	c.expectSync(catalog.SourceCheckFailed, first)
	c.expectConcern(api.SeverityWarning)
	c.operate(api.SetVariables.With(api.Operation{}, manifest.VariableSet{
		VariableScope: manifest.VariableScope{Source: "apps", Stack: "shop"},
		Variables:     []manifest.Variable{{Name: "VALUE", Value: "new", Plain: true}},
	}))
	c.until("the new value", func() bool { return c.label("value") == "new" && c.label("commit") == first })

	c.results.Store(next, "success")
	c.failure.Store(http.StatusBadGateway)
	c.expectSync(catalog.SourceCheckUnknown, first)
	c.failure.Store(0)
	c.until("a poll to find the rerun", func() bool { return c.label("commit") == next })
	c.expectSync("", next)
	c.expectConcern("")
}

func TestNewestPassedCommitOfTheBranchIsDeployed(t *testing.T) {
	c := newCITest(t, usesCommit)
	first := c.repo.Tip("main")
	pushTip := func() string {
		defer c.expectSync(catalog.SourceCheckPending, first)
		return c.pushWith("pending")
	}
	older, passed, failed := pushTip(), pushTip(), pushTip()

	// A fast-forward brings a commit that has passed on its branch, but was never the tip.
	c.repo.Set("refs/heads/topic", failed)
	draft := c.repo.Apply(repo.Change{Branch: "topic", Files: repo.Files{"README": "draft"}})
	dropped := c.repo.Apply(repo.Change{Branch: "topic", Files: repo.Files{"README": "reviewed"}})
	c.results.Store(dropped, "pending")
	c.repo.Set("refs/heads/main", dropped)
	c.results.Store(failed, "failure")
	c.results.Store(passed, "success")
	c.expectSync(catalog.SourceCheckPending, passed)
	c.results.Store(older, "success")
	c.results.Store(draft, "success")
	c.expectSync(catalog.SourceCheckPending, passed)
	c.expectConcern(api.SeverityInfo)

	c.repo.Rewind("main", 2)
	c.repo.Commit("instead", repo.Files{"README": "instead"})
	c.expectSync(catalog.SourceCheckMissing, passed)
	c.results.Store(dropped, "success")
	c.expectSync(catalog.SourceCheckMissing, passed)

	// The head of a merged branch has passed, but was never on this one.
	tip := c.repo.Tip("main")
	c.repo.Set("refs/heads/main", c.repo.CommitTree(c.repo.Git("rev-parse", "main^{tree}"), "merge", nil, tip, dropped))
	c.expectSync(catalog.SourceCheckMissing, passed)

	// After a force push, no commit from before the deployed one counts.
	c.results.Store(first, "success")
	c.repo.Set("refs/heads/main", first)
	c.repo.Commit("rewritten", repo.Files{"README": "rewritten"})
	c.expectSync(catalog.SourceCheckMissing, passed)
	if s := c.stored(); len(s.Waiting) > 0 {
		t.Errorf("it waits for %v", s.Waiting)
	}
}

func TestSkippedCheck(t *testing.T) {
	c := newCITest(t, "")
	passed := c.pushWith("skipped")
	c.expectSync("", passed)
	c.results.Store(c.repo.Commit("use it", idleStack("shop", usesCommit)), "skipped")
	c.expectSync(catalog.SourceCheckSkipped, passed)
	c.expectConcern(api.SeverityInfo)
}

func TestSkipChecksReleasesOneCommit(t *testing.T) {
	c := newCITest(t, usesCommit)
	first := c.repo.Tip("main")
	failed := c.pushWith("failure")
	c.expectSync(catalog.SourceCheckFailed, first)
	res, err := c.try(api.Operation{Kind: api.OpSync, SkipChecks: true, Actor: "ada"})
	if err != nil || !strings.Contains(res.Message, "may be missing") {
		t.Errorf("--skip-checks: %+v, %v", res, err)
	}
	c.expectSync("", failed)
	var audited []string
	for _, e := range c.node.View().Events.All() {
		if e.Value.Actor == "ada" {
			audited = append(audited, e.Value.Revision.Commit)
		}
	}
	if !slices.Equal(audited, []string{failed}) {
		t.Errorf("the audited commits are %v", audited)
	}
	c.pushWith("failure")
	c.expectSync(catalog.SourceCheckFailed, failed)

	c.repo.Set("refs/heads/main", first)
	c.operate(api.Operation{Kind: api.OpSync, Source: "apps", SkipChecks: true})
	if s := c.stored(); s.Accepted.Commit != failed || len(s.Waiting) != 1 || s.Waiting[0].ID != catalog.SourceRewind {
		t.Errorf("a rewind without checks: %+v", s)
	}
}

func TestSettingsOfChecks(t *testing.T) {
	c := newCITest(t, usesCommit)
	first := c.repo.Tip("main")
	for _, names := range []string{"gitopsd/test/apps", "a\ngitopsd/b", "a\n\nb", strings.Repeat("a", maxWaitFor+1)} {
		if _, err := c.change("wait-for", api.SourceSpec{WaitFor: names}); api.KindOf(err) != api.Invalid {
			t.Errorf("--wait-for %.30q: %v", names, err)
		}
	}
	if _, err := c.change("forge", api.SourceSpec{}); api.KindOf(err) != api.Invalid {
		t.Errorf("without a forge: %v", err)
	}
	for status, want := range map[int32]string{0: "it has: lint", http.StatusForbidden: "read access to commit statuses"} {
		c.failure.Store(status)
		if res, err := c.change("wait-for", c.source); err != nil || !strings.Contains(res.Message, want) {
			t.Errorf("source set: got %+v, %v, want %q", res, err, want)
		}
		report, err := c.node.Host().Planner.TestSource(t.Context(), api.SourceSpec{Name: "apps"})
		if err != nil || report.OK() != (status == 0) || !strings.Contains(fmt.Sprint(report), want) {
			t.Errorf("source test: got %+v, %v, want %q", report, err, want)
		}
	}
	c.failure.Store(0)

	failed := c.pushWith("failure")
	without := c.source
	without.WaitFor = ""
	without.Yes = false
	c.operate(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &without})
	c.expectSync("", first)
	if s := c.stored(); len(s.Waiting) != 1 || !strings.Contains(s.Waiting[0].Message, "--wait-for build") {
		t.Errorf("added again without it, it waits for %v", s.Waiting)
	}
	_, err := c.change("wait-for", c.source)
	c.check(err)
	c.expectSync(catalog.SourceCheckFailed, first)
	_, err = c.change("wait-for", api.SourceSpec{})
	c.check(err)
	c.until("the commit, which no longer waits", func() bool { return c.label("commit") == failed })
}

func TestFirstCommitWaitsForItsCheck(t *testing.T) {
	c := newCITest(t, "")
	c.operate(api.Operation{Kind: api.OpSourceRemove, Source: "apps"})
	commit := c.repo.Commit("add a stack", idleStack("blog", usesCommit))
	c.addSource()
	c.expectSync(catalog.SourceCheckMissing, "")
	_, err := c.node.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Stack: "blog", Reason: api.RetriedSync})
	if failure, ok := errors.AsType[*api.Error](err); !ok || failure.Reason != catalog.SourceCheckMissing {
		t.Errorf("a sync of the stack that it adds: %v", err)
	}
	c.results.Store(commit, "success")
	c.expectSync("", commit)
}

func TestOwnCommitWaitsForItsCheck(t *testing.T) {
	c := newCITest(t, "")
	rule := c.repo.Commit("rule", repo.Files{"gitops.yaml": "imageUpdates: [{stack: shop, service: web, semver: '2', mode: commit}]"})
	c.expectSync(catalog.SourceCheckMissing, c.stored().Accepted.Commit)
	waiting := c.pushWith("pending")
	c.results.Store(rule, "success")
	c.expectSync(catalog.SourceCheckPending, rule)
	c.results.Store(waiting, "success")
	c.expectSync("", waiting)
	c.until("the update", func() bool { return c.repo.Tip("main") != waiting })
	c.expectSync(catalog.SourceCheckMissing, waiting)
}

func TestPlanOfAPullRequestUsesItsHead(t *testing.T) {
	c := newCITest(t, "")
	p := c.propose(forge.Maintainer, "topic", idleStack("shop", "hostname: 'at-${GITOPS_COMMIT_SHORT}'"))
	c.expect(p, "success", "at-"+p.Head[:7], "the merge gets another commit")
}

func TestTagRange(t *testing.T) {
	c := newCITest(t, usesCommit)
	base := c.repo.Tip("main")
	release := func(names ...string) string {
		commit := c.pushWith("success")
		for _, name := range names {
			c.repo.TagObject(name, commit)
		}
		return commit
	}
	older := release("v1.9.0")
	newest := release("v1.10.0")
	release("v1.11.0-rc.1", "v2.0.0", "v1", "1.x", "nightly")
	for _, bad := range []api.SourceSpec{{TagRange: "newest"}, {TagRange: ">=1", Branch: "main"}} {
		if _, err := c.change("tag-range branch", bad); api.KindOf(err) != api.Invalid {
			t.Errorf("%q beside %q: %v", bad.TagRange, bad.Branch, err)
		}
	}
	_, err := c.change("tag-range", api.SourceSpec{TagRange: ">=1.2 <2"})
	c.check(err)
	c.expectSync("", newest)

	// The next release is on another branch, and waits while the last one keeps its tag.
	c.repo.Set("refs/heads/main", base)
	other := c.repo.Commit("other", repo.Files{"README": "other"})
	c.repo.Tag("v1.12", other)
	c.expectSync(catalog.SourceCheckMissing, newest)
	if tag := c.label("tag"); tag != "v1.10.0" {
		t.Errorf("GITOPS_TAG is %q", tag)
	}
	c.results.Store(other, "success")
	c.expectSync("", other)
	if plan, err := c.node.Host().Planner.PlanRevision(t.Context(), "apps", older); err != nil || plan.Revision.Ref != "v1.9.0" {
		t.Errorf("the plan of an earlier commit: %+v, %v", plan, err)
	}

	c.repo.DeleteRef("refs/tags/v1.12")
	c.expectSync("", other)
	if s := c.stored(); len(s.Waiting) != 1 || s.Waiting[0].ID != catalog.SourceRewind {
		t.Errorf("without the newest tag, it waits for %v", s.Waiting)
	}
	_, err = c.change("tag-range", api.SourceSpec{TagRange: "~1.11.0-0"})
	c.check(err)
	c.expectSync("", other)
	if seen := c.stored().Seen; seen.Ref != "v1.11.0-rc.1" {
		t.Errorf("a range with prereleases has %s", seen)
	}
}

func TestTagRangeVerifiesTheTag(t *testing.T) {
	c := newCITest(t, usesCommit)
	key := repo.NewSSHKey(t)
	signed := c.pushWith("success")
	c.repo.SignedTag("v1.0.0", signed, key)
	_, err := c.change("tag-range verify signers-file", api.SourceSpec{TagRange: "1", Verify: "ssh", Signers: key.AllowedSigner("*")})
	c.check(err)
	c.expectSync("", signed)
	c.repo.TagObject("v1.1.0", c.pushWith("success"))
	c.expectSync("", signed)
	if s := c.stored(); len(s.Waiting) != 1 || s.Waiting[0].ID != catalog.SourceUnsigned {
		t.Errorf("an unsigned tag waits for %v", s.Waiting)
	}
}
