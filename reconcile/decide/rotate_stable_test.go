package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// obstacles are the stacks whose web waits for a migration. They take its image, and the image and secret of web.
var obstacles = map[string]string{
	"job":        "shop\n  migrate %s job\n  web %s replicas=2 order=start-first after=migrate:completed secret=db@%s",
	"stop-first": "shop\n  migrate %s job\n  web %s replicas=2 after=migrate:completed secret=db@%s",
	"hook":       "shop pre=migrate\n  migrate %s job\n  web %s replicas=2 order=start-first secret=db@%s",
}

// rotate stores a value of the secret db, and deploys the stacks that use it.
func (r *releaseWorld) rotate(ref, stacks, failures string) {
	r.t.Helper()
	r.put(state.Set("db", state.Secret{Name: "db", Ref: ref}))
	r.deploy(stacks, failures)
}

// oldValues returns what the status says about tasks that lack a value.
func (r *releaseWorld) oldValues() (text string) {
	status, _ := status.OfStack(r.view(), "shop")
	for _, p := range status.Problems {
		if p.Rule == manifest.RuleSecretPending {
			text += p.Message + "\n"
		}
	}
	return text
}

func (r *releaseWorld) lastGen(service string) int {
	return r.view().Services.Ref("shop/" + service).Value.Gen
}

func TestSecretReachesTasksBehindAFailedMigration(t *testing.T) {
	for name, format := range obstacles {
		for _, image := range []string{"web:1", "web:2"} {
			begin := func(t *testing.T, secret string) *releaseWorld {
				r := newReleaseWorld(t, fmt.Sprintf(format, "done:1", "web:1", "1"))
				r.rotate(secret, fmt.Sprintf(format, "fail:2", image, secret), "shop Stalled")
				return r
			}
			t.Run(name+"/"+image+"/afterward", func(t *testing.T) {
				r := begin(t, "1")
				r.rotate("2", fmt.Sprintf(format, "fail:2", image, "2"), "shop Stalled")
				r.expectVersions("2 web:1/2")
				if r.lastGen("web") != 4 || r.oldValues() != "" {
					t.Errorf("%d tasks were created, want 4; the status has %q", r.lastGen("web"), r.oldValues())
				}
				r.deploy(fmt.Sprintf(format, "done:3", image, "2"), "")
				r.expectVersions("2 " + image + "/2")
			})
			t.Run(name+"/"+image+"/with the commit", func(t *testing.T) {
				r := begin(t, "2")
				r.expectVersions("2 web:1/2")
				r.rollBack("")
				r.expect("")
				r.expectVersions("2 web:1/2")
			})
			t.Run(name+"/"+image+"/wrong", func(t *testing.T) {
				r := begin(t, "1")
				second := r.tasksOf("web")[1].ID
				r.rotate("bad", fmt.Sprintf(format, "fail:2", image, "bad"), "shop Stalled")
				r.expectVersions("2 web:1/1")
				r.expectText(r.oldValues(), second)
				r.rotate("3", fmt.Sprintf(format, "fail:2", image, "3"), "shop Stalled")
				r.expectVersions("2 web:1/3")
			})
		}
	}
}

func TestSecretWithAWorkingCommitRestartsNoTaskTwice(t *testing.T) {
	for name, format := range obstacles {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, fmt.Sprintf(format, "done:1", "web:1", "1"))
			r.rotate("2", fmt.Sprintf(format, "done:2", "web:2", "2"), "")
			if r.lastGen("web") != 4 {
				t.Errorf("%d tasks were created, want 4", r.lastGen("web"))
			}
		})
	}
}

func TestSecretThatFailsAJobGoesNoFurther(t *testing.T) {
	const format = "shop\n  migrate done:1 job secret=db@%s\n  web web:1 after=migrate:completed secret=db@%[1]s"
	r := newReleaseWorld(t, fmt.Sprintf(format, "1"))
	r.put(state.Set("db", state.Secret{Name: "db", Ref: "bad"}))
	r.do("commit c1", fmt.Sprintf(format, "bad"))
	r.settleFor(20*time.Minute, false)
	if r.lastGen("web") != 1 {
		t.Errorf("web has got the value:\n%s", r.do("tasks", ""))
	}
	r.expectText(r.oldValues(), "shop/web.1.1")
}

func TestSecretWithACommitReachesBothVersions(t *testing.T) {
	rotated := map[string]string{"canary": "1 ends:2/2, 2 ends:main/2", "blue-green": "3 ends:main/2, 3 idle ends:2/2"}
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			shop := func(image, secret string) string {
				return steppedShop(steps, image, secret) + "\n  worker " + image + " after=web secret=db@" + secret
			}
			r := newReleaseWorld(t, shop("ends:main", "1"))
			r.rotate("2", shop("ends:2", "2"), "shop open")
			r.expectVersions(rotated[kind])
			if c := r.view().ServiceSpec(r.tasksOf("worker")[0].Spec).Main(); c.Secrets[0].Ref != "2" || c.Image != "ends:main" {
				t.Errorf("the worker that waits has %s and the secret %s", c.Image, c.Secrets[0].Ref)
			}
		})
	}
}

func TestSecretFromGitStaysWithItsCommit(t *testing.T) {
	const steps = "canary=1,promote"
	r := newReleaseWorld(t, steppedShop(steps, "ends:main", "1"))
	r.put(state.Set("db", state.Secret{Name: "db", Ref: "2", Stack: "shop"}))
	r.deploy(steppedShop(steps, "ends:2", "2"), "shop open")
	r.expectVersions("1 ends:2/2, 2 ends:main/1")
	if text := r.oldValues(); text != "" {
		t.Error(text)
	}
}

func TestSecretReachesARolledBackService(t *testing.T) {
	r := newReleaseWorld(t, steppedShop("", "web:1", "1"))
	r.deploy(steppedShop("", "crash:2", "1"), "shop RolledBack")
	r.rotate("2", steppedShop("", "crash:2", "2"), "shop RolledBack")
	r.expectVersions("3 web:1/2")
}

func TestDatabaseGetsASecretBeforeItsClient(t *testing.T) {
	const format = "shop pre=migrate\n  migrate %s job\n  db db:1 secret=db@%s\n  web web:1 after=db secret=db@%[2]s"
	r := newReleaseWorld(t, fmt.Sprintf(format, "done:1", "1"))
	r.rotate("2", fmt.Sprintf(format, "fail:2", "2"), "shop Stalled")
	r.expectVersions("1 web:1/2")
	if db, web := r.tasksOf("db")[0], r.tasksOf("web")[0]; db.Gen != 2 || !db.Done.Before(web.Made) {
		t.Errorf("%s was ready at %s, and %s was created at %s", db.ID, db.Done, web.ID, web.Made)
	}
}

func TestUpgradeRestartsNoTaskWithAnOldValue(t *testing.T) {
	for name, c := range map[string]struct{ before, after, failures string }{
		"job": {
			fmt.Sprintf(obstacles["job"], "done:1", "web:1", "1"), fmt.Sprintf(obstacles["job"], "fail:2", "web:2", "2"), "shop Stalled",
		},
		"canary": {steppedShop("canary=1,promote", "web:1", "1"), steppedShop("canary=1,promote", "web:2", "2"), "shop open"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, c.before)
			r.put(state.Set("db", state.Secret{Name: "db", Ref: "2", Stack: "shop"})) // leaves the old tasks out, as 0.10.0 did
			r.deploy(c.after, c.failures)
			before := r.taskIDs()
			r.put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			r.expect(c.failures)
			if after := r.taskIDs(); after != before {
				t.Errorf("%s have become %s", before, after)
			}
			r.expectText(r.oldValues(), "shop/web.2.2")
		})
	}
}

func TestPinnedStackNamesItsTasksAndACommand(t *testing.T) {
	r := newReleaseWorld(t, steppedShop("", "web:1", "1"))
	r.deploy(steppedShop("", "web:2", "1"), "")
	r.rollBack("")
	r.expect("")
	r.rotate("2", steppedShop("", "web:2", "2"), "")
	r.expectVersions("3 web:1/1")
	r.expectText(r.oldValues(), r.tasksOf("web")[0].ID)
	r.expectText(r.oldValues(), "`gitopsctl rollback shop c1000000`")
	status, _ := status.OfStack(r.view(), "shop")
	r.expectText(status.ValuesRollback, "c1000000")
}

func TestCanarySecretRunsTheSteps(t *testing.T) {
	const steps = "canary=1,promote"
	r := newReleaseWorld(t, steppedShop(steps, "web:1", "1"))
	r.put(state.Set("db", state.Secret{Name: "db", Ref: "2", IsCanary: true}))
	r.deploy(steppedShop(steps, "web:1", "2"), "shop open")
	r.expectVersions("2 web:1/1, 1 web:1/2")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.expectVersions("3 web:1/1")
}

func TestNewCountScalesTheVersionThatServes(t *testing.T) {
	shop := func(image string, count int) string {
		return fmt.Sprintf("shop\n  web %s replicas=%d order=start-first secret=db@1 canary=1,promote", image, count)
	}
	for name, reject := range map[string]func(*releaseWorld) string{
		"aborted": func(r *releaseWorld) string {
			r.deploy(shop("web:2", 3), "shop open")
			r.do("abort shop/web", "")
			r.expect("shop RolledBack")
			return "web:2"
		},
		"just aborted": func(r *releaseWorld) string {
			r.deploy(shop("web:2", 3), "shop open")
			r.do("abort shop/web", "")
			return "web:2"
		},
		"rolled back": func(r *releaseWorld) string {
			r.deploy(shop("crash:2", 3), "shop RolledBack")
			return "crash:2"
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, shop("web:1", 3))
			image := reject(r)
			failures := map[string]string{"just aborted": "shop RolledBack"}[name]
			for _, count := range []int{5, 2} {
				r.expectText(r.deploy(shop(image, count), failures), "scales the version that serves")
				failures = ""
				r.expectVersions(fmt.Sprint(count, " web:1/1"))
			}
			r.deploy(shop("web:3", 2), "shop open")
			r.expectVersions("1 web:1/1, 1 web:3/1")
		})
	}
}

func TestNewCountRetriesAnUpdateThatHadNoRoom(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web web:1 reserve=3GiB")
	r.do("commit c9", "shop\n  web web:2 replicas=30 reserve=3GiB")
	r.settleFor(30*time.Minute, false)
	r.expect("shop RolledBack")
	r.expectText(r.deploy("shop\n  web web:2 replicas=2 reserve=3GiB", ""), "its replica count had no room")
	if image := r.image(r.tasksOf("web")[0].Spec); image != "web:2" {
		t.Errorf("web has %s", image)
	}
}

func TestSecretStartsNoOldVersionOnChangedData(t *testing.T) {
	const format = "shop\n  migrate %s job volume=data\n  web web:1 volume=data after=migrate:completed secret=db@%s"
	r := newReleaseWorld(t, fmt.Sprintf(format, "done:1", "1"))
	r.deploy(fmt.Sprintf(format, "fail:2", "1"), "shop Stalled")
	r.rotate("2", fmt.Sprintf(format, "fail:2", "2"), "shop Stalled")
	r.expectVersions("1 web:1/1")
	r.expectText(r.oldValues(), "shop/web.1.1; push a fix")
}

func TestSecretReachesTheOldTasksOfAPausedUpdate(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first"} {
		t.Run(order, func(t *testing.T) {
			shop := func(image, secret string) string {
				return "shop\n  web " + image + " replicas=3 action=pause order=" + order + " secret=db@" + secret
			}
			r := newReleaseWorld(t, shop("web:1", "1"))
			r.deploy(shop("crash:2", "1"), "shop Stalled")
			r.rotate("2", shop("crash:2", "2"), "shop Stalled")
			r.settleFor(20*time.Minute, false)
			r.expectVersions("1 crash:2/2, " + map[string]string{"start-first": "3", "stop-first": "2"}[order] + " web:1/2")
		})
	}
}
