package release_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const baseTag = "base:1"

// buildWorld has a builder. A service with the image NAME:CODE.NOTES is built from a context with both, to the digest
// CODE-BASE.
type buildWorld struct {
	*world.Shop
	base       string   // the digest of baseTag
	baseImages []string // as the Dockerfile is read
	isIdle     bool     // the builder takes nothing
	isOld      bool     // the builder records no bases, like release 0.10.0
	built      int
	servers    []string // that have run the builds
	dockerfile string
}

func newBuildWorld(t *testing.T) *buildWorld {
	return &buildWorld{Shop: world.NewShop(t, ""), base: "b1", baseImages: []string{baseTag}}
}

func (b *buildWorld) push(stacks string) {
	b.T.Helper()
	b.Commits++
	b.Do("advance 1s", "")
	b.render(stacks)
	b.build()
}

// render accepts the current commit.
func (b *buildWorld) render(stacks string) {
	in := world.Intake(b.T, "fleet", fmt.Sprint("c", b.Commits), stacks)
	stack := &in.Bundle.Stacks[0]
	for i := range stack.Services {
		c := stack.Services[i].Main()
		if _, context, _ := strings.Cut(c.Image, ":"); strings.Contains(context, ".") {
			c.Builds = []manifest.Build{{Context: context, Dockerfile: b.dockerfile, BaseImages: b.baseImages}}
		}
		for k := range stack.Services[i].DependsOn {
			stack.Services[i].DependsOn[k].Restart = true
		}
		stack.Services[i].Release = ""
	}
	stack.MarkHooks()
	b.From, b.Last[in.Source] = in.Source, in
	b.Accept(in)
}

// build runs the queued builds, and deploys the result.
func (b *buildWorld) build() {
	b.Propose(b.Decide())
	b.Propose(plan.Plan{Items: builds.Plan(b.View(), 0)})
	for name, e := range builds.Builds.All(b.View()) {
		record := e.Value
		if !record.IsActive() || b.isIdle {
			continue
		}
		b.built++
		_, c := record.Input(b.View())
		code, _, _ := strings.Cut(c.Builds[0].Context, ".")
		base := cmp.Or(record.Bases[baseTag], b.base)
		servers := record.Builders(b.View())
		record.Node = servers[b.built%len(servers)] // any of them may be first
		b.servers = append(b.servers, record.Node)
		record.Phase, record.Digest = builds.BuildSucceeded, "sha256:"+code+"-"+base
		if !b.isOld {
			record.Bases = map[string]string{baseTag: base}
		}
		if base == "broken" {
			record.Phase, record.Digest, record.Error = builds.BuildFailed, "", "exit code: 1"
		}
		b.Put(builds.Builds.Set(name, record))
	}
	b.SettleFor(2*time.Minute, false)
	b.Propose(plan.Plan{Items: builds.Plan(b.View(), 0)})
}

func (b *buildWorld) refreshBase(service, digest string) string {
	b.T.Helper()
	b.base = digest
	bases := images.BaseRefs(b.View(), "shop", service)
	for i := range bases {
		bases[i].Digest = digest
	}
	message := b.RefreshWith(images.Request{Bases: bases}, service, cmp.Or(b.Tags["ends:main"], "ends:main"))
	readGitAgain(b.Shop)
	b.build()
	return message
}

func (b *buildWorld) expectUntouched(change func()) {
	b.T.Helper()
	before := b.TaskIDs()
	change()
	if b.Expect(""); b.TaskIDs() != before || b.Stack().Applied.Release != b.Stack().Wanted.Release {
		b.T.Fatalf("the tasks were %s and are %s\n%s", before, b.TaskIDs(), b.Do("status", ""))
	}
}

func TestBuildWithTheRunningDigestReplacesNothing(t *testing.T) {
	for name, stack := range map[string]string{
		"awaited job": "shop\n job done:v1.a job\n cache c:v1.a\n web w:v1.a replicas=2 after=job:completed after=cache",
		"pulled hook": "shop pre=job\n job done:1 job\n web w:v1.a replicas=2",
		"built hook":  "shop post=job\n job done:v1.a job\n web w:v1.a replicas=2 volume=data",
	} {
		t.Run(name, func(t *testing.T) {
			b := newBuildWorld(t)
			b.push(stack)
			b.expectUntouched(func() { b.push(strings.ReplaceAll(stack, ".a", ".b")) })
			b.expectUntouched(func() { b.push(strings.ReplaceAll(stack, ".a", ".c")) })
			b.expectUntouched(func() { b.push(stack) })

			before, runs := b.TasksOf("web")[0].ID, len(b.TasksOf("job"))
			b.push(strings.ReplaceAll(stack, "v1.a", "v2.a"))
			b.ExpectDigests("web", "v2-b1 v2-b1")
			if b.TasksOf("web")[0].ID == before || len(b.TasksOf("job")) != runs+1 {
				t.Errorf("new code has not run:\n%s", b.Do("tasks", ""))
			}
		})
	}
}

func TestSameDigestWithOtherSettingsIsAnUpdate(t *testing.T) {
	b := newBuildWorld(t)
	b.push("shop\n web w:v1.a\n cache c:v1.a")
	web, cache := b.TasksOf("web")[0].ID, b.TasksOf("cache")[0].ID
	b.push("shop\n web w:v1.b env.A=1\n cache c:v1.b")
	if b.Expect(""); b.TasksOf("web")[0].ID == web || b.TasksOf("cache")[0].ID != cache {
		t.Errorf("only web must be replaced:\n%s", b.Do("tasks", ""))
	}
	b.LoseNodeOf("cache")
	b.Expect("")
	b.ExpectDigests("cache", "v1-b1")
}

const builtShop = "shop\n web w:v1.a replicas=2\n worker ends:main"

func TestRefreshBuildsOnAMovedBase(t *testing.T) {
	b := newBuildWorld(t)
	b.push(builtShop)
	b.ExpectText(b.refreshBase("", "b1"), "up to date")
	b.ExpectText(b.refreshBase("worker", "b2"), "up to date")
	b.Do("tag ends:main v2", "")
	b.ExpectText(b.refreshBase("", "b2"), "sha256:v2; starting the build of shop on the current base:1")
	b.Expect("")
	b.ExpectDigests("web", "v1-b2 v1-b2")
	b.ExpectDigests("worker", "v2")
	readGitAgain(b.Shop)
	b.ExpectText(b.Do("status", ""), "Synced")
	b.ExpectText(b.refreshBase("", "b2"), "up to date")

	t.Log("later commits keep the new base, also a revert")
	b.push(builtShop + " env.A=1")
	b.push(strings.Replace(builtShop, "v1", "v2", 1))
	b.push(builtShop)
	if b.ExpectDigests("web", "v1-b2 v1-b2"); b.built != 3 {
		t.Errorf("%d builds have run, want 3", b.built)
	}
}

func TestRollbackOfARebuildNeedsNoBuild(t *testing.T) {
	b := newBuildWorld(t)
	b.push(builtShop)
	b.refreshBase("", "b2")
	b.isIdle = true
	b.RollBack("")
	b.Expect("")
	b.ExpectDigests("web", "v1-b1 v1-b1")
	b.ExpectText(b.refreshBase("", "b3"), "is left out")
	b.Do("unpin shop", "")
	readGitAgain(b.Shop)
	b.build()
	b.ExpectDigests("web", "v1-b1 v1-b1")
}

func TestCrashingRebuildIsRolledBackAndStaysOut(t *testing.T) {
	for _, stack := range []string{builtShop, strings.Replace(builtShop, "shop", "shop rollback=stack", 1)} {
		t.Run(strings.Fields(stack)[1], func(t *testing.T) {
			b := newBuildWorld(t)
			b.push(stack)
			b.refreshBase("", "crashes")
			b.Expect("shop RolledBack")
			b.ExpectDigests("web", "v1-b1 v1-b1")
			b.ExpectText(b.refreshBase("", "crashes"), "has already begun")
			b.refreshBase("", "b2")
			b.Expect("")
			b.ExpectDigests("web", "v1-b2 v1-b2")
			b.refreshBase("", "crashes")
			b.push(stack + " env.A=1")
			b.Expect("")
			b.ExpectDigests("web", "v1-b2 v1-b2")
		})
	}
}

func TestChangedContextKeepsTheWorkingBase(t *testing.T) {
	b := newBuildWorld(t)
	b.push(builtShop)
	b.refreshBase("", "crashes")
	b.Expect("shop RolledBack")
	b.push(strings.Replace(builtShop, "v1", "v2", 1))
	b.Expect("")
	b.ExpectDigests("web", "v2-b1 v2-b1")

	t.Log("a changed Dockerfile takes the current base")
	b.base, b.dockerfile = "b2", "edited"
	b.push(strings.Replace(builtShop, "v1", "v2", 1))
	b.ExpectDigests("web", "v2-b2 v2-b2")
}

func TestBuildStaysOnTheServerWithItsCache(t *testing.T) {
	b := newBuildWorld(t)
	for _, notes := range []string{".a", ".b", ".c"} {
		b.push(strings.Replace(builtShop, ".a", notes, 1))
	}
	if servers := slices.Compact(slices.Clone(b.servers)); len(b.servers) != 3 || len(servers) != 1 {
		t.Fatalf("the builds ran on %v", b.servers)
	}
	cached := b.servers[0]
	for why, record := range map[string]builds.Build{
		"a failure":     {Node: cached, Failures: 1},
		"no BuildKit":   {Node: cached, Declined: []string{cached}},
		"a lost server": {Node: "removed"},
	} {
		if !slices.ContainsFunc(record.Builders(b.View()), func(id string) bool { return id != record.Node }) {
			t.Errorf("no other server may build after %s", why)
		}
	}
}

func TestCommitDuringARebuild(t *testing.T) {
	b := newBuildWorld(t)
	b.push(builtShop)
	b.refreshBase("", "broken")
	b.ExpectText(b.Do("status", ""), "the build of web failed")
	b.push(builtShop + " env.A=1")
	b.expectUntouched(func() {})
	b.ExpectDigests("web", "v1-b1 v1-b1")

	b.isIdle = true
	b.refreshBase("", "b2")
	b.push(builtShop + " env.A=2")
	b.isIdle = false
	b.build()
	b.ExpectDigests("web", "v1-b2 v1-b2")
}

func TestRebuildNeedsNoApprovalAndDeploysNoWaitingCommit(t *testing.T) {
	const gated = "shop approval\n web w:v1.a"
	b := newBuildWorld(t)
	b.push(gated)
	approved := b.Stack()
	approved.Approved = approved.Wanted.Approval()
	b.Put(state.Set("shop", approved))
	b.build()
	b.refreshBase("", "b2")
	b.ExpectDigests("web", "v1-b2")
	b.push(gated + " env.A=1")
	b.ExpectText(b.refreshBase("", "b3"), "is left out")
	b.ExpectDigests("web", "v1-b2")
}

func TestUpgradeBuildsNothing(t *testing.T) {
	b := newBuildWorld(t)
	b.isOld, b.baseImages = true, []string{baseTag, "pathlib:latest"}
	b.push(builtShop)
	b.isOld, b.baseImages = false, []string{baseTag}
	release := b.Stack().Applied.Release
	b.expectUntouched(func() { b.render(builtShop); b.build() })
	if b.built != 1 || b.Stack().Applied.Release != release {
		t.Errorf("%d builds have run, and the release has changed: %t", b.built, b.Stack().Applied.Release != release)
	}

	t.Log("the first refresh finds out what the base was")
	b.expectUntouched(func() { b.ExpectText(b.refreshBase("", "b1"), "starting the build") })
	b.ExpectText(b.refreshBase("", "b1"), "up to date")
}

func TestRepeatedBuildStaysReported(t *testing.T) {
	b := newBuildWorld(t)
	b.isIdle = true
	b.push(builtShop)
	expect := func(reason string, change func(*builds.Build)) {
		t.Helper()
		for name, e := range builds.Builds.All(b.View()) {
			change(&e.Value)
			b.Put(builds.Builds.Set(name, e.Value))
		}
		if b.build(); b.Stack().Waits.ID != reason {
			t.Fatalf("the stack waits for %+v, want %s", b.Stack().Waits, reason)
		}
	}
	expect(catalog.BuildRunning, func(r *builds.Build) { r.Waits, r.Awaits = 1, "base image: away" })
	b.ExpectText(b.Stack().Waits.Message, "base image: away")
	expect(catalog.BuildFailed, func(r *builds.Build) { r.Failures, r.Error = 1, "exit code: 7" })
	b.ExpectText(b.Do("status", ""), "gitopsctl retry shop")
	expect(catalog.BuildFailed, func(r *builds.Build) { r.Phase, r.Node = builds.BuildRunning, "n1" })
	b.Do("retry shop", "")
	expect(catalog.BuildRunning, func(*builds.Build) {})
}
