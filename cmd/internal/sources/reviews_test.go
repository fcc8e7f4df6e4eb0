package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/pullrequest"
	"github.com/gitopsd/gitopsd/cluster/deploy/writeback"
	"github.com/gitopsd/gitopsd/cluster/secrets/values"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// forgeTest is a node without a container runtime, a Git server and a fake forge.
type forgeTest struct {
	routes []api.Route // of pull requests
	*forge.Fake
	t       *testing.T
	node    *cluster.Node
	reviews *Reviews
	repo    *repo.Repo
	source  api.SourceSpec
}

func newForgeTest(t *testing.T, spec api.ForgeSpec, files repo.Files) *forgeTest {
	t.Parallel()
	f := &forgeTest{t: t, repo: repo.New(t, t.TempDir()+"/r.git")}
	f.Fake = &forge.Fake{IsGitLab: spec.Kind == "gitlab", Tip: f.repo.Tip}
	f.repo.Commit("first", files)
	f.repo.Git("config", "http.receivepack", "true")
	f.repo.Git("config", "uploadpack.allowAnySHA1InWant", "true")
	mux := http.NewServeMux()
	mux.Handle("/o/", http.StripPrefix("/o", f.repo.Handler("token")))
	f.OnMerge = func(p *forge.Pull) string {
		f.repo.Set("refs/heads/main", p.Head)
		f.reviews.Trigger("apps")
		return p.Head
	}
	f.OnDelete = func(branch string) { f.repo.DeleteRef("refs/heads/" + branch) }
	f.Register(mux)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	f.startNode()
	spec.Token = "token" // Git must use it too
	f.source = api.SourceSpec{Name: "apps", URL: server.URL + "/o/r.git", Yes: true, Forge: &spec}
	f.addSource()
	return f
}

func (f *forgeTest) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *forgeTest) startNode() {
	t := f.t
	src, err := Open(Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	f.check(err)
	log, err := store.Open(store.Options{Dir: t.TempDir(), ID: "n1"})
	f.check(err)
	blobs, err := blob.Open(blob.Options{Dir: t.TempDir()})
	f.check(err)
	key, err := seal.NewKey()
	f.check(err)
	rules := policy.Source{Stacks: map[string]policy.Scope{
		"lax":      {Level: policy.Off},
		"lax-pr-1": {Level: policy.Off, Sets: map[string]policy.Level{"baseline": policy.Off}},
	}}
	engine, err := builtInPolicy()
	f.check(err)
	engine, err = engine.With(t.Context(), rules)
	f.check(err)
	runDir, err := os.MkdirTemp("/dev/shm", "gitopsd-test-")
	f.check(err)
	f.reviews = NewReviews(src, log.View)
	f.node = cluster.New(cluster.Config{
		ID: "n1", Record: state.Node{Name: "n1", Block: "10.1.0.0/20", SealKey: key.Public()},
		Store: log, Sources: f.reviews, Blobs: blobs, Key: key, Policy: engine, Now: time.Now,
	}, worker.Config{Node: "n1", Network: blockedNetwork{}, RunDir: runDir, DataRoot: t.TempDir(), LogDir: t.TempDir()})
	reviewer := pullrequest.New(f.node.Host(), f.reviews, "test")
	f.routes = reviewer.Routes
	f.node.Add(reviewer, writeback.New(feature.Host{}, f.reviews, fixedRegistry{}))
	f.node.Add(values.New(f.node.Host(), ""))
	done := make(chan error, 1)
	go func() { done <- f.node.Run(t.Context()) }()
	t.Cleanup(func() { f.check(errors.Join(<-done, blobs.Close(), os.RemoveAll(runDir))) })
	f.until("the node to lead", func() bool { return log.View().Nodes.Len() > 0 })
}

type fixedRegistry struct{}

func (fixedRegistry) Tags(context.Context, string) ([]string, error) { return []string{"2", "3"}, nil }

func (fixedRegistry) Resolve(context.Context, string, string) (string, error) {
	return "sha256:" + strings.Repeat("a", 64), nil
}

func (f *forgeTest) operate(op api.Operation) {
	f.t.Helper()
	op.ID = api.NewRequestID()
	_, err := f.node.Operate(f.t.Context(), op)
	f.check(err)
}

func (f *forgeTest) addSource() {
	f.operate(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &f.source})
	f.operate(api.Operation{Kind: api.OpSync, Source: f.source.Name})
}

func (f *forgeTest) commit(files repo.Files) string {
	defer f.operate(api.Operation{Kind: api.OpSync, Source: "apps"})
	return f.repo.Commit("change", files)
}

func (f *forgeTest) edit(p *forge.Pull, change func()) {
	f.Lock()
	defer f.Unlock()
	change()
	p.Updates++
}

func (f *forgeTest) propose(author int, branch string, files repo.Files) *forge.Pull {
	base := f.repo.Tip("main")
	f.repo.Set("refs/heads/"+branch, base)
	head := f.repo.Apply(repo.Change{Branch: branch, Files: files})
	f.Lock()
	defer f.Unlock()
	p := f.Open(author, branch, head)
	p.Base, p.IsFork = base, author == forge.Visitor
	return p
}

func (f *forgeTest) push(p *forge.Pull, files repo.Files) {
	f.edit(p, func() { p.Head = f.repo.Apply(repo.Change{Branch: p.Branch, Files: files}) })
}

func (f *forgeTest) label(p *forge.Pull, by int, name string) {
	f.edit(p, func() { p.Labels, p.LabeledBy = append(p.Labels, name), append(p.LabeledBy, by) })
}

// until sends webhooks until a condition on the forge or the cluster holds.
func (f *forgeTest) until(what string, holds func() bool) {
	f.t.Helper()
	check := func() error {
		f.Lock()
		defer f.Unlock()
		if holds() {
			return nil
		}
		var pulls strings.Builder
		for _, p := range f.Pulls {
			fmt.Fprintf(&pulls, "\n%+v", *p)
		}
		return fmt.Errorf("still waiting for %s; notices: %v%s", what, f.node.Notices(f.node.View()), &pulls)
	}
	wait.For(f.t, time.Minute, func() error {
		err := check()
		if err != nil {
			f.reviews.wakeMatching(nil)
		}
		return err
	})
}

// expect waits for a commit status and for exactly one comment by the bot, which has all the texts.
func (f *forgeTest) expect(p *forge.Pull, status string, texts ...string) (body string) {
	f.t.Helper()
	f.until(fmt.Sprint(status, texts), func() bool {
		own := slices.DeleteFunc(slices.Clone(p.Comments), func(c forge.Comment) bool { return c.Author != forge.Bot })
		if len(own) != 1 || !strings.HasPrefix(f.Statuses[cmp.Or(p.MergeID, p.Head)+" apps"], status) {
			return false
		}
		body = own[0].Body
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(body, text) })
	})
	return body
}

func idleStack(name, more string) repo.Files {
	return repo.Files{name + "/compose.yaml": "services:\n  web:\n    image: app:1\n    scale: 0\n    " + more + "\n"}
}

func forEachForge(t *testing.T, test func(*forgeTest)) {
	t.Parallel()
	for _, kind := range []string{"github", "gitlab"} {
		t.Run(kind, func(t *testing.T) { test(newForgeTest(t, api.ForgeSpec{Kind: kind}, idleStack("shop", ""))) })
	}
}

func TestReviewFromLabelToDeployment(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		if report, err := f.node.Host().Planner.TestSource(f.t.Context(), f.source); err != nil || !report.OK() {
			f.t.Errorf("source test: %+v, %v", report, err)
		}
		p := f.propose(forge.Visitor, "topic", idleStack("shop", "privileged: true"))
		copied := forge.Comment{Author: forge.Visitor, Body: f.expect(p, "pending", "gitopsd-plan")}
		f.label(p, forge.Visitor, "gitopsd-plan")
		f.edit(p, func() { p.Comments = []forge.Comment{copied, copied, copied} }) // and the bot's is deleted
		f.expect(p, "pending", "gitopsd-plan")
		f.label(p, forge.Maintainer, "gitopsd-plan")
		f.expect(p, "fail", "baseline/privileged", "shop/compose.yaml:5")

		fixed := idleStack("shop", "environment: {PASSWORD: hunter2}")
		f.push(p, fixed)
		f.expect(p, "pending", "gitopsd-plan")
		f.commit(idleStack("broken", "privileged: true"))
		f.label(p, forge.Maintainer, "gitopsd-plan")
		body := f.expect(p, "success", "PASSWORD")
		if strings.Contains(body, "hunter2") || strings.Contains(body, "broken") {
			f.t.Errorf("the plan shows a secret or an unrelated stack:\n%s", body)
		}
		f.commit(idleStack("shop", "init: true"))
		f.expect(p, "fail", "merge conflict in shop/compose.yaml")

		fixed["gitops.yaml"] = "stacks: [{name: shop, approval: required}]"
		merge := f.commit(fixed)
		f.edit(p, func() { p.State, p.MergeID = "merged", merge })
		f.expect(p, "pending", "Awaiting approval")
		f.operate(api.Operation{Kind: api.OpApprove, Stack: "shop"})
		f.expect(p, "success", "Deployed")
	})
}

func TestMergeBetweenPollsIsReported(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		f.expect(f.propose(forge.Maintainer, "other", repo.Files{"README": "text"}), "success", "Nothing changes")
		merge := f.repo.Commit("merge", idleStack("shop", "privileged: true"))
		f.Lock()
		p := f.Open(forge.Maintainer, "topic", merge)
		p.State, p.MergeID = "merged", merge
		f.Unlock()
		f.commit(idleStack("blog", ""))
		f.expect(p, "fail", "Blocked", "baseline/privileged")
	})
}

func TestNewerImageSupersedesItsPullRequest(t *testing.T) {
	forEachForge(t, func(f *forgeTest) {
		for i, tag := range []string{"2", "3"} {
			f.commit(repo.Files{"gitops.yaml": "imageUpdates: [{stack: shop, service: web, semver: " + tag + "}]"})
			f.until("a pull request", func() bool { return len(f.Pulls) == i+1 })
			f.expect(f.Pulls[i], "success", "app:"+tag)
		}
		f.until("the first to be closed with a reason, and its branch to be deleted", func() bool {
			p := f.Pulls[0]
			return p.State == "closed" && slices.Contains(f.Deleted, p.Branch) &&
				strings.Contains(fmt.Sprint(p.Comments), "A newer proposal replaces")
		})
	})
}

func TestPromotionWaitsForItsTime(t *testing.T) {
	image := "app:2@sha256:" + strings.Repeat("b", 64)
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, repo.Files{
		"test/compose.yaml": "services: {web: {image: '" + image + "', scale: 0}, " +
			"mock: {image: '" + image + "', scale: 0}}",
		"later.yaml": "services: {web: {image: app:1}}",
		"now.yaml":   "services: {web: {image: app:1}, mock: {image: other}}",
		"gitops.yaml": "promotions: [{from: test, file: later.yaml, after: 9h}, " +
			"{from: test, file: now.yaml, after: 1ms}]",
	})
	f.until("a pull request", func() bool { return len(f.Pulls) > 0 })
	f.expect(f.Pulls[0], "success")
	want := "services: {web: {image: " + image + "}, mock: {image: other}}"
	if got := f.repo.Git("show", f.Pulls[0].Branch+":now.yaml"); got != want || len(f.Pulls) != 1 {
		t.Errorf("%d pull requests; the first has %s", len(f.Pulls), got)
	}
}

func TestSourcesOfOneRepositoryShareAComment(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github"}, idleStack("shop", ""))
	f.source.Name = "second"
	f.addSource()
	f.expect(f.propose(forge.Maintainer, "topic", idleStack("blog", "")), "success", "Plan of apps", "Plan of second")
}

const productionKeys = `ports: ["4321:80"]
    volumes: [data:/data]
    networks: [edge]
    secrets: [db]
    labels: {traefik.http.routers.a.rule: production}
    x-gitops: {route: {host: production.test, port: 80, tls: "off"}}
volumes: {data: {name: production, external: true}}
networks: {edge: {external: true}}
secrets: {db: {external: true}}`

func TestPreviewIsIsolatedLimitedAndRemoved(t *testing.T) {
	previews := api.PreviewSpec{Max: 1, Domain: "preview.test"}
	f := newForgeTest(t, api.ForgeSpec{Kind: "github", Previews: previews}, idleStack("lax", ""))
	p := f.propose(forge.Maintainer, "topic", idleStack("lax", "privileged: true"))
	f.label(p, forge.Maintainer, "gitopsd-preview")
	f.expect(p, "success", "Blocked", "privileged")
	f.push(p, idleStack("lax", "volumes: [/srv/lax:/data]"))
	f.expect(p, "success", "lax/compose.yaml:5", "cannot use the path /srv/lax")
	f.push(p, idleStack("lax", productionKeys))
	f.expect(p, "success", "<http://lax-pr-1.preview.test>")
	e, _ := f.node.View().Stacks.Get("lax-pr-1")
	stack, _ := f.node.View().Rendered(e.Value.Applied.Release)
	for _, shared := range []string{"production", ":4321", `"network":"edge"`, `"secret":"db"`, `"name":"db"`} {
		if spec := string(manifest.Canonical(stack)); strings.Contains(spec, shared) {
			t.Errorf("the preview shares %s: %s", shared, spec)
		}
	}

	second := f.propose(forge.Maintainer, "second", idleStack("blog", ""))
	f.label(second, forge.Maintainer, "gitopsd-preview")
	f.expect(second, "success", "limit: 1")
	f.source.Forge.Previews.TTL, f.source.Forge.Previews.Max = 1, 2
	f.addSource()
	f.expect(second, "success", "The preview expired")
	f.edit(p, func() { p.State = "closed" })
	f.expect(p, "success", "The preview was removed")
	f.source.Forge, f.source.Token = nil, "token"
	f.addSource()
	f.until("previews and records to be removed", func() bool {
		v := f.node.View()
		return v.Stacks.Len() == 1 && v.Sources.Len() == 1 && v.Records.Ref("pull-request/apps#2") == nil
	})
}

func TestPreviewNoticeNamesItsOwnSecret(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github", Previews: api.PreviewSpec{Max: 1}}, idleStack("shop", ""))
	p := f.propose(forge.Maintainer, "topic", idleStack("shop", "secrets: [db]\nsecrets: {db: {file: ./missing}}"))
	f.label(p, forge.Maintainer, "gitopsd-preview")
	f.until("the preview", func() bool { return f.node.View().Stacks.Ref("shop-pr-1") != nil })
	e, _ := f.node.View().Stacks.Get("shop-pr-1")
	if got := fmt.Sprint(e.Value.Wanted.Problems); !strings.Contains(got, "secret set apps.preview/shop.db") {
		t.Errorf("notices: %s", got)
	}
}

func TestPreviewAndPlanUseTheirOwnVariables(t *testing.T) {
	f := newForgeTest(t, api.ForgeSpec{Kind: "github", Previews: api.PreviewSpec{Max: 1}}, idleStack("shop", ""))
	set := func(value string, preview bool) {
		f.operate(api.SetVariables.With(api.Operation{}, manifest.VariableSet{
			VariableScope: manifest.VariableScope{Source: "apps", Preview: preview},
			Variables:     []manifest.Variable{{Name: "DB", Value: value}},
		}))
	}
	p := f.propose(forge.Maintainer, "topic", idleStack("shop", `environment: {A: "${DB:?}"}`))
	f.expect(p, "fail")
	set("production-value", false)
	f.label(p, forge.Maintainer, "gitopsd-preview")
	f.expect(p, "success", "❌ Failed")
	set("preview-value", true)
	body := f.expect(p, "success", "✅ Deployed")
	e, _ := f.node.View().Secrets.Get(manifest.SealedPrefix + "shop-pr-1/web")
	opened, err := f.node.Host().Secrets.Open(e.Value)
	if !strings.Contains(string(opened), "preview-value") || strings.Contains(body, "-value") {
		t.Errorf("the preview has the values %s (%v) and the comment\n%s", opened, err, body)
	}
}

func TestPreviewKeepsPerServiceVolumesApart(t *testing.T) {
	volumes := []manifest.Volume{{Name: "shop_a", Key: "data"}, {Name: "shop_b", Key: "data"}}
	bundle := &manifest.Bundle{Stacks: []manifest.Stack{{Name: "shop", Volumes: volumes}}}
	preview := pullrequest.Preview{Source: "apps", Number: 1, Stacks: []string{"shop"}}
	out, err := preview.Isolate(bundle, api.PreviewSpec{})
	if err != nil {
		t.Fatal(err)
	}
	if got := out.Stacks[0].Volumes; got[0].Name == got[1].Name {
		t.Errorf("both services use %s", got[0].Name)
	}
}

func TestInvalidForgeSettings(t *testing.T) {
	for want, spec := range map[string]api.ForgeSpec{
		"needs a token":    {Kind: "gitea"},
		"unknown forge":    {Previews: api.PreviewSpec{Max: 1}},
		"--previews":       {Kind: "gitea", Previews: api.PreviewSpec{Domain: "a.test"}},
		"--preview-domain": {Kind: "gitea", Previews: api.PreviewSpec{Max: 1, Domain: "*.a.test"}},
		"--commit-author":  {Author: "a <b>\nparent"},
		"signing key":      {SigningKey: "text"},
		"RSA private key":  {Kind: "github", AppID: "1"},
	} {
		err := checkForge(admission.SourceOf(api.SourceSpec{URL: "https://git.test/o/r", Forge: &spec}))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

var builtInPolicy = sync.OnceValues(func() (*policy.Engine, error) { return policy.New(context.Background(), policy.Options{}) })
