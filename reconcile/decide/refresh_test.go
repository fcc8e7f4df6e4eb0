package decide_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// releaseWorld is a cluster of three nodes whose tasks wait for their dependencies.
type releaseWorld struct {
	*world
	do      func(line, input string) string
	commits int
}

func newReleaseWorld(t *testing.T, stacks string) *releaseWorld {
	t.Parallel()
	w, run := threeNodes(t)
	w.gates = true
	w.defersIndexCheck = true
	r := &releaseWorld{world: w, do: run}
	r.deploy(stacks, "")
	return r
}

// deploy commits the stacks, checks which of them are not Deployed afterward, and returns the plan.
func (r *releaseWorld) deploy(stacks, failures string) (plan string) {
	r.t.Helper()
	r.commits++
	r.do("advance 1s", "")
	plan = r.do(fmt.Sprint("preview c", r.commits), stacks)
	r.do(fmt.Sprint("commit c", r.commits), stacks)
	r.expect(failures)
	return plan
}

func (r *releaseWorld) expect(failures string) {
	r.t.Helper()
	if r.settleFor(2*time.Minute, false); r.failures() != failures {
		r.t.Fatalf("failures: %q, want %q\n%s%s", r.failures(), failures, r.do("status", ""), r.do("tasks", ""))
	}
}

func (r *releaseWorld) expectText(text, want string) {
	r.t.Helper()
	if !strings.Contains(text, want) {
		r.t.Errorf("want %q in:\n%s", want, text)
	}
}

func (r *releaseWorld) tasksOf(service string) (tasks []state.Task) {
	for _, e := range r.view().TasksOf("shop/" + service) {
		if e.Value.Desired == state.DesiredRun {
			tasks = append(tasks, e.Value)
		}
	}
	slices.SortFunc(tasks, func(a, b state.Task) int { return a.Gen - b.Gen })
	return tasks
}

// expectDigests compares those of a service's tasks, or of a job's runs, oldest first. The first digest of a tag is "old".
func (r *releaseWorld) expectDigests(service, want string) {
	r.t.Helper()
	var got []string
	for _, t := range r.tasksOf(service) {
		report, _ := r.view().Reports.Get(t.ID)
		digest := strings.TrimPrefix(cmp.Or(t.Images[service], report.Value.Images[service]), "sha256:")
		got = append(got, strings.Replace(digest, r.image(t.Spec), "old", 1))
	}
	if strings.Join(got, " ") != want {
		r.t.Fatalf("%s has the digests %q, want %s\n%s%s", service, got, want, r.do("status", ""), r.do("tasks", ""))
	}
}

// end reports the result of a job's newest run, which is still going.
func (r *releaseWorld) end(job, phase string) {
	tasks := r.tasksOf(job)
	r.do("report "+tasks[len(tasks)-1].ID+" "+phase+map[string]string{"failed": " failures=1 why=refused"}[phase], "")
}

func (r *releaseWorld) refresh(service, digest string) string {
	return r.refreshWith(images.Request{}, service, digest)
}

func (r *releaseWorld) refreshWith(req images.Request, service, digest string) string {
	r.t.Helper()
	r.do("advance 1s", "")
	r.do("tag ends:main "+digest, "")
	req.Stack = "shop"
	req.Images = images.Refs(r.view(), "shop", service)
	for i := range req.Images {
		req.Images[i].Digest = r.resolve(req.Images[i].Image)
	}
	result, err := operate.Refresh(r.view(), req, r.now)
	if err != nil {
		return err.Error()
	}
	r.put(result.Changes...)
	return result.Message
}

const migratingShop = `shop
  migrate ends:main job restart=none
  seed done:1 job
  web ends:main replicas=2 order=start-first after=migrate:completed after=seed:completed`

// newMigratedShop deploys a stack whose job migrate runs until the test ends it.
func newMigratedShop(t *testing.T, stack string) *releaseWorld {
	r := newReleaseWorld(t, "")
	r.deploy(stack, "shop open")
	r.end("migrate", "complete")
	r.expect("")
	return r
}

func TestRefreshRunsAwaitedJobsFirst(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ stack, service string }{
		"the stack":   {migratingShop, ""},
		"one service": {migratingShop, "web"},
		"a hook":      {"shop pre=migrate\n migrate ends:main job\n seed done:1 job\n web ends:main replicas=2", "web"},
		"indirectly": {
			"shop\n migrate ends:main job\n seed done:1 job after=migrate:completed\n web ends:main replicas=2 after=seed:completed", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMigratedShop(t, c.stack+"\n import done:2 job")
			r.do("tag done:2 other", "")
			r.expectText(r.refresh(c.service, "v2"), "shop/web first waits for a run of migrate")
			r.expect("shop open")
			r.expectDigests("migrate", "old v2")
			r.expectDigests("web", "old old")
			r.end("migrate", "complete")
			r.expect("")
			r.expectDigests("web", "v2 v2")
			r.expectDigests("seed", "old")
			r.expectDigests("import", "old")
			r.expectText(r.refresh(c.service, "v2"), "up to date")
		})
	}
}

func TestRefreshKeepsTheOldDigestAfterAFailedJob(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		repair func(*releaseWorld)
		want   string
	}{
		"retry":     {func(r *releaseWorld) { r.do("retry shop", "") }, "v2 v2"},
		"new image": {func(r *releaseWorld) { r.refresh("web", "v3") }, "v3 v3"},
		"old image": {func(r *releaseWorld) { r.refresh("", "ends:main") }, "old old"},
		"commit":    {func(r *releaseWorld) { r.deploy(strings.Replace(migratingShop, "job", "job env.A=1", 1), "shop open") }, "v2 v2"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMigratedShop(t, migratingShop)
			r.refresh("", "v2")
			r.expect("shop open")
			r.end("migrate", "failed")
			r.expect("shop Stalled")
			r.do("available "+r.tasksOf("web")[0].Node+" drain", "")
			r.do("elect", "")
			r.expect("shop Stalled")
			r.expectDigests("web", "old old")
			r.expectDigests("migrate", "old v2")
			c.repair(r)
			r.expect("shop open")
			r.end("migrate", "complete")
			r.expect("")
			r.expectDigests("web", c.want)
		})
	}
}

func TestRefreshInterruptsNoJobAndKeepsTheirOrder(t *testing.T) {
	r := newReleaseWorld(t, "")
	r.deploy("shop\n migrate ends:main job\n fill ends:main job after=migrate:completed\n web ends:main after=fill:completed", "shop open")
	r.end("migrate", "complete")
	r.expect("shop open")
	r.end("fill", "complete")
	r.expect("")
	for _, digest := range []string{"v2", "v3"} {
		r.refresh("web", digest)
		r.expect("shop open")
		r.expectDigests("migrate", "old v2")
	}
	r.end("migrate", "complete")
	r.expect("shop open")
	r.expectDigests("migrate", "old v2 v3")
	r.expectDigests("fill", "old")
	r.end("migrate", "complete")
	r.expect("shop open")
	r.end("fill", "complete")
	r.expect("")
	r.expectDigests("fill", "old v3")
	r.expectDigests("web", "v3")
}

func TestRefreshOfAJobAloneRunsNothing(t *testing.T) {
	r := newMigratedShop(t, migratingShop)
	r.refresh("migrate", "v2")
	r.do("restart shop/web", "")
	r.expect("")
	r.expectDigests("migrate", "old")
}

func TestPullPolicyRunsAwaitedJobsFirst(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first", "start-first canary=1,1s", "start-first blue-green=0s,1s"} {
		t.Run(order, func(t *testing.T) {
			stack := strings.Replace(migratingShop, "start-first", order, 1) + " pull=always"
			r := newMigratedShop(t, stack)
			r.deploy(stack+" env.A=1", "")
			r.expectDigests("migrate", "old")
			r.do("tag ends:main v2", "")
			r.deploy(stack+" env.A=2", "shop open")
			r.expectDigests("migrate", "old v2")
			r.end("migrate", "failed")
			r.expect("shop Stalled")
			r.expectDigests("web", "old old")
			r.do("retry shop", "")
			r.expect("shop open")
			r.end("migrate", "complete")
			r.expect("")
			r.expectDigests("web", "v2 v2")
			r.do("pin shop", "")
			r.expect("")
			r.expectDigests("migrate", "old v2 v2")
		})
	}
}

const shopWithWorker = migratingShop + "\n  worker ends:main after=migrate:completed"

func TestWaitingServicesGetTheDigestThatTheirJobRan(t *testing.T) {
	r := newMigratedShop(t, shopWithWorker)
	r.refresh("", "v2")
	r.expect("shop open")
	r.end("migrate", "failed")
	r.expect("shop Stalled")
	r.refresh("web", "v3")
	r.expect("shop open")
	r.end("migrate", "complete")
	r.expect("")
	r.expectDigests("worker", "v3")
}

func TestRefreshIsNotBlamedForTheImageThatItRepairs(t *testing.T) {
	r := newMigratedShop(t, shopWithWorker)
	r.refresh("", "crashes-worker")
	r.expect("shop open")
	r.end("migrate", "complete")
	r.expect("shop RolledBack")
	r.refresh("", "v3")
	r.expect("shop open")
	r.end("migrate", "complete")
	if steps := r.do("settle steps for=2m", ""); strings.Contains(steps, "Stalled") {
		t.Errorf("the repair has stalled:\n%s", steps)
	}
	r.expect("")
	r.expectDigests("worker", "v3")
}

func TestRemovingADigestResolvesTheTag(t *testing.T) {
	const stack = "shop\n  web ends:main"
	r := newReleaseWorld(t, stack)
	r.refresh("", "crashes-web")
	r.expect("shop RolledBack")
	r.deploy(stack+"@sha256:old", "")
	r.do("tag ends:main fixed", "")
	r.deploy(stack, "")
	r.expectDigests("web", "fixed")
}

func TestRefreshNamesATagThatWasRolledBack(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web web:1")
	r.deploy("shop\n  web crash:2", "shop RolledBack")
	want := "shop/web: crash:2 is still at sha256:crash:2, which was rolled back"
	r.expectText(r.refresh("", "v2"), want)
}

func TestRefreshSaysThatItSkipsCanarySteps(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web ends:main replicas=3 canary=1,promote")
	r.expectText(r.refresh("", "v2"), "WITHOUT its canary")
}
