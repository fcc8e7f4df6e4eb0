package release_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
)

// endRun reports the result of a job's newest run, which is still going.
func endRun(r *world.Shop, job, phase string) {
	tasks := r.TasksOf(job)
	r.Do("report "+tasks[len(tasks)-1].ID+" "+phase+map[string]string{"failed": " failures=1 why=refused"}[phase], "")
}

const migratingShop = `shop
  migrate ends:main job restart=none
  seed done:1 job
  web ends:main replicas=2 order=start-first after=migrate:completed after=seed:completed`

// newMigratedShop deploys a stack whose job migrate runs until the test ends it.
func newMigratedShop(t *testing.T, stack string) *world.Shop {
	r := world.NewShop(t, "")
	r.Deploy(stack, "shop open")
	endRun(r, "migrate", "complete")
	r.Expect("")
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
			r.Do("tag done:2 other", "")
			r.ExpectText(r.Refresh(c.service, "v2"), "shop/web first waits for a run of migrate")
			r.Expect("shop open")
			r.ExpectDigests("migrate", "old v2")
			r.ExpectDigests("web", "old old")
			endRun(r, "migrate", "complete")
			r.Expect("")
			r.ExpectDigests("web", "v2 v2")
			r.ExpectDigests("seed", "old")
			r.ExpectDigests("import", "old")
			r.ExpectText(r.Refresh(c.service, "v2"), "up to date")
		})
	}
}

func TestRefreshKeepsTheOldDigestAfterAFailedJob(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		repair func(*world.Shop)
		want   string
	}{
		"retry":     {func(r *world.Shop) { r.Do("retry shop", "") }, "v2 v2"},
		"new image": {func(r *world.Shop) { r.Refresh("web", "v3") }, "v3 v3"},
		"old image": {func(r *world.Shop) { r.Refresh("", "ends:main") }, "old old"},
		"commit":    {func(r *world.Shop) { r.Deploy(strings.Replace(migratingShop, "job", "job env.A=1", 1), "shop open") }, "v2 v2"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMigratedShop(t, migratingShop)
			r.Refresh("", "v2")
			r.Expect("shop open")
			endRun(r, "migrate", "failed")
			r.Expect("shop Stalled")
			r.Do("available "+r.TasksOf("web")[0].Node+" drain", "")
			r.Do("elect", "")
			r.Expect("shop Stalled")
			r.ExpectDigests("web", "old old")
			r.ExpectDigests("migrate", "old v2")
			c.repair(r)
			r.Expect("shop open")
			endRun(r, "migrate", "complete")
			r.Expect("")
			r.ExpectDigests("web", c.want)
		})
	}
}

func TestRefreshInterruptsNoJobAndKeepsTheirOrder(t *testing.T) {
	r := world.NewShop(t, "")
	r.Deploy("shop\n migrate ends:main job\n fill ends:main job after=migrate:completed\n web ends:main after=fill:completed", "shop open")
	endRun(r, "migrate", "complete")
	r.Expect("shop open")
	endRun(r, "fill", "complete")
	r.Expect("")
	for _, digest := range []string{"v2", "v3"} {
		r.Refresh("web", digest)
		r.Expect("shop open")
		r.ExpectDigests("migrate", "old v2")
	}
	endRun(r, "migrate", "complete")
	r.Expect("shop open")
	r.ExpectDigests("migrate", "old v2 v3")
	r.ExpectDigests("fill", "old")
	endRun(r, "migrate", "complete")
	r.Expect("shop open")
	endRun(r, "fill", "complete")
	r.Expect("")
	r.ExpectDigests("fill", "old v3")
	r.ExpectDigests("web", "v3")
}

func TestRefreshOfAJobAloneRunsNothing(t *testing.T) {
	r := newMigratedShop(t, migratingShop)
	r.Refresh("migrate", "v2")
	r.Do("restart shop/web", "")
	r.Expect("")
	r.ExpectDigests("migrate", "old")
}

func TestPullPolicyRunsAwaitedJobsFirst(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first", "start-first canary=1,1s", "start-first blue-green=0s,1s"} {
		t.Run(order, func(t *testing.T) {
			stack := strings.Replace(migratingShop, "start-first", order, 1) + " pull=always"
			r := newMigratedShop(t, stack)
			r.Deploy(stack+" env.A=1", "")
			r.ExpectDigests("migrate", "old")
			r.Do("tag ends:main v2", "")
			r.Deploy(stack+" env.A=2", "shop open")
			r.ExpectDigests("migrate", "old v2")
			endRun(r, "migrate", "failed")
			r.Expect("shop Stalled")
			r.ExpectDigests("web", "old old")
			r.Do("retry shop", "")
			r.Expect("shop open")
			endRun(r, "migrate", "complete")
			r.Expect("")
			r.ExpectDigests("web", "v2 v2")
			r.Do("pin shop", "")
			r.Expect("")
			r.ExpectDigests("migrate", "old v2 v2")
		})
	}
}

const shopWithWorker = migratingShop + "\n  worker ends:main after=migrate:completed"

func TestWaitingServicesGetTheDigestThatTheirJobRan(t *testing.T) {
	r := newMigratedShop(t, shopWithWorker)
	r.Refresh("", "v2")
	r.Expect("shop open")
	endRun(r, "migrate", "failed")
	r.Expect("shop Stalled")
	r.Refresh("web", "v3")
	r.Expect("shop open")
	endRun(r, "migrate", "complete")
	r.Expect("")
	r.ExpectDigests("worker", "v3")
}

func TestRefreshIsNotBlamedForTheImageThatItRepairs(t *testing.T) {
	r := newMigratedShop(t, shopWithWorker)
	r.Refresh("", "crashes-worker")
	r.Expect("shop open")
	endRun(r, "migrate", "complete")
	r.Expect("shop RolledBack")
	r.Refresh("", "v3")
	r.Expect("shop open")
	endRun(r, "migrate", "complete")
	if steps := r.Do("settle steps for=2m", ""); strings.Contains(steps, "Stalled") {
		t.Errorf("the repair has stalled:\n%s", steps)
	}
	r.Expect("")
	r.ExpectDigests("worker", "v3")
}

func TestRemovingADigestResolvesTheTag(t *testing.T) {
	const stack = "shop\n  web ends:main"
	r := world.NewShop(t, stack)
	r.Refresh("", "crashes-web")
	r.Expect("shop RolledBack")
	r.Deploy(stack+"@sha256:old", "")
	r.Do("tag ends:main fixed", "")
	r.Deploy(stack, "")
	r.ExpectDigests("web", "fixed")
}

func TestRefreshNamesATagThatWasRolledBack(t *testing.T) {
	r := world.NewShop(t, "shop\n  web web:1")
	r.Deploy("shop\n  web crash:2", "shop RolledBack")
	want := "shop/web: crash:2 is still at sha256:crash:2, which was rolled back"
	r.ExpectText(r.Refresh("", "v2"), want)
}

func TestRefreshSaysThatItSkipsCanarySteps(t *testing.T) {
	r := world.NewShop(t, "shop\n  web ends:main replicas=3 canary=1,promote")
	r.ExpectText(r.Refresh("", "v2"), "WITHOUT its canary")
}
