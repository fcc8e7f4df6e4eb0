package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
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
func rotate(r *world.Shop, ref, stacks, failures string) {
	r.T.Helper()
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: ref}))
	r.Deploy(stacks, failures)
}

// oldValues returns what the status says about tasks that lack a value.
func oldValues(r *world.Shop) (text string) {
	status, _ := status.OfStack(r.View(), "shop")
	for _, p := range status.Problems {
		if p.Rule == manifest.RuleSecretPending {
			text += p.Message + "\n"
		}
	}
	return text
}

func TestSecretReachesTasksBehindAFailedMigration(t *testing.T) {
	for name, format := range obstacles {
		for _, image := range []string{"web:1", "web:2"} {
			begin := func(t *testing.T, secret string) *world.Shop {
				r := world.NewShop(t, fmt.Sprintf(format, "done:1", "web:1", "1"))
				rotate(r, secret, fmt.Sprintf(format, "fail:2", image, secret), "shop Stalled")
				return r
			}
			t.Run(name+"/"+image+"/afterward", func(t *testing.T) {
				r := begin(t, "1")
				rotate(r, "2", fmt.Sprintf(format, "fail:2", image, "2"), "shop Stalled")
				expectVersions(r, "2 web:1/2")
				if r.LastGen("web") != 4 || oldValues(r) != "" {
					t.Errorf("%d tasks were created, want 4; the status has %q", r.LastGen("web"), oldValues(r))
				}
				r.Deploy(fmt.Sprintf(format, "done:3", image, "2"), "")
				expectVersions(r, "2 "+image+"/2")
			})
			t.Run(name+"/"+image+"/with the commit", func(t *testing.T) {
				r := begin(t, "2")
				expectVersions(r, "2 web:1/2")
				r.RollBack("")
				r.Expect("")
				expectVersions(r, "2 web:1/2")
			})
			t.Run(name+"/"+image+"/wrong", func(t *testing.T) {
				r := begin(t, "1")
				second := r.TasksOf("web")[1].ID
				rotate(r, "bad", fmt.Sprintf(format, "fail:2", image, "bad"), "shop Stalled")
				expectVersions(r, "2 web:1/1")
				r.ExpectText(oldValues(r), second)
				rotate(r, "3", fmt.Sprintf(format, "fail:2", image, "3"), "shop Stalled")
				expectVersions(r, "2 web:1/3")
			})
		}
	}
}

func TestSecretWithAWorkingCommitRestartsNoTaskTwice(t *testing.T) {
	for name, format := range obstacles {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, fmt.Sprintf(format, "done:1", "web:1", "1"))
			rotate(r, "2", fmt.Sprintf(format, "done:2", "web:2", "2"), "")
			if r.LastGen("web") != 4 {
				t.Errorf("%d tasks were created, want 4", r.LastGen("web"))
			}
		})
	}
}

func TestSecretThatFailsAJobGoesNoFurther(t *testing.T) {
	const format = "shop\n  migrate done:1 job secret=db@%s\n  web web:1 after=migrate:completed secret=db@%[1]s"
	r := world.NewShop(t, fmt.Sprintf(format, "1"))
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: "bad"}))
	r.Do("commit c1", fmt.Sprintf(format, "bad"))
	r.SettleFor(20*time.Minute, false)
	if r.LastGen("web") != 1 {
		t.Errorf("web has got the value:\n%s", r.Do("tasks", ""))
	}
	r.ExpectText(oldValues(r), "shop/web.1.1")
}

func TestSecretWithACommitReachesBothVersions(t *testing.T) {
	rotated := map[string]string{"canary": "1 ends:2/2, 2 ends:main/2", "blue-green": "3 ends:main/2, 3 idle ends:2/2"}
	for kind, steps := range steppedRollouts {
		t.Run(kind, func(t *testing.T) {
			shop := func(image, secret string) string {
				return steppedShop(steps, image, secret) + "\n  worker " + image + " after=web secret=db@" + secret
			}
			r := world.NewShop(t, shop("ends:main", "1"))
			rotate(r, "2", shop("ends:2", "2"), "shop open")
			expectVersions(r, rotated[kind])
			if c := r.View().ServiceSpec(r.TasksOf("worker")[0].Spec).Main(); c.Secrets[0].Ref != "2" || c.Image != "ends:main" {
				t.Errorf("the worker that waits has %s and the secret %s", c.Image, c.Secrets[0].Ref)
			}
		})
	}
}

func TestSecretFromGitStaysWithItsCommit(t *testing.T) {
	const steps = "canary=1,promote"
	r := world.NewShop(t, steppedShop(steps, "ends:main", "1"))
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2", Stack: "shop"}))
	r.Deploy(steppedShop(steps, "ends:2", "2"), "shop open")
	expectVersions(r, "1 ends:2/2, 2 ends:main/1")
	if text := oldValues(r); text != "" {
		t.Error(text)
	}
}

func TestSecretReachesARolledBackService(t *testing.T) {
	r := world.NewShop(t, steppedShop("", "web:1", "1"))
	r.Deploy(steppedShop("", "crash:2", "1"), "shop RolledBack")
	rotate(r, "2", steppedShop("", "crash:2", "2"), "shop RolledBack")
	expectVersions(r, "3 web:1/2")
}

func TestDatabaseGetsASecretBeforeItsClient(t *testing.T) {
	const format = "shop pre=migrate\n  migrate %s job\n  db db:1 secret=db@%s\n  web web:1 after=db secret=db@%[2]s"
	r := world.NewShop(t, fmt.Sprintf(format, "done:1", "1"))
	rotate(r, "2", fmt.Sprintf(format, "fail:2", "2"), "shop Stalled")
	expectVersions(r, "1 web:1/2")
	if db, web := r.TasksOf("db")[0], r.TasksOf("web")[0]; db.Gen != 2 || !db.Done.Before(web.Made) {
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
			r := world.NewShop(t, c.before)
			r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2", Stack: "shop"})) // leaves the old tasks out, as 0.10.0 did
			r.Deploy(c.after, c.failures)
			before := r.TaskIDs()
			r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			r.Expect(c.failures)
			if after := r.TaskIDs(); after != before {
				t.Errorf("%s have become %s", before, after)
			}
			r.ExpectText(oldValues(r), "shop/web.2.2")
		})
	}
}

func TestPinnedStackNamesItsTasksAndACommand(t *testing.T) {
	r := world.NewShop(t, steppedShop("", "web:1", "1"))
	r.Deploy(steppedShop("", "web:2", "1"), "")
	r.RollBack("")
	r.Expect("")
	rotate(r, "2", steppedShop("", "web:2", "2"), "")
	expectVersions(r, "3 web:1/1")
	r.ExpectText(oldValues(r), r.TasksOf("web")[0].ID)
	r.ExpectText(oldValues(r), "`gitopsctl rollback shop c1000000`")
	status, _ := status.OfStack(r.View(), "shop")
	r.ExpectText(status.ValuesRollback, "c1000000")
}

func TestCanarySecretRunsTheSteps(t *testing.T) {
	const steps = "canary=1,promote"
	r := world.NewShop(t, steppedShop(steps, "web:1", "1"))
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2", IsCanary: true}))
	r.Deploy(steppedShop(steps, "web:1", "2"), "shop open")
	expectVersions(r, "2 web:1/1, 1 web:1/2")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	expectVersions(r, "3 web:1/1")
}

func TestNewCountScalesTheVersionThatServes(t *testing.T) {
	shop := func(image string, count int) string {
		return fmt.Sprintf("shop\n  web %s replicas=%d order=start-first secret=db@1 canary=1,promote", image, count)
	}
	for name, reject := range map[string]func(*world.Shop) string{
		"aborted": func(r *world.Shop) string {
			r.Deploy(shop("web:2", 3), "shop open")
			r.Do("abort shop/web", "")
			r.Expect("shop RolledBack")
			return "web:2"
		},
		"just aborted": func(r *world.Shop) string {
			r.Deploy(shop("web:2", 3), "shop open")
			r.Do("abort shop/web", "")
			return "web:2"
		},
		"rolled back": func(r *world.Shop) string {
			r.Deploy(shop("crash:2", 3), "shop RolledBack")
			return "crash:2"
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, shop("web:1", 3))
			image := reject(r)
			failures := map[string]string{"just aborted": "shop RolledBack"}[name]
			for _, count := range []int{5, 2} {
				r.ExpectText(r.Deploy(shop(image, count), failures), "scales the version that serves")
				failures = ""
				expectVersions(r, fmt.Sprint(count, " web:1/1"))
			}
			r.Deploy(shop("web:3", 2), "shop open")
			expectVersions(r, "1 web:1/1, 1 web:3/1")
		})
	}
}

func TestNewCountRetriesAnUpdateThatHadNoRoom(t *testing.T) {
	r := world.NewShop(t, "shop\n  web web:1 reserve=3GiB")
	r.Do("commit c9", "shop\n  web web:2 replicas=30 reserve=3GiB")
	r.SettleFor(30*time.Minute, false)
	r.Expect("shop RolledBack")
	r.ExpectText(r.Deploy("shop\n  web web:2 replicas=2 reserve=3GiB", ""), "its replica count had no room")
	if image := r.Image(r.TasksOf("web")[0].Spec); image != "web:2" {
		t.Errorf("web has %s", image)
	}
}

func TestSecretStartsNoOldVersionOnChangedData(t *testing.T) {
	const format = "shop\n  migrate %s job volume=data\n  web web:1 volume=data after=migrate:completed secret=db@%s"
	r := world.NewShop(t, fmt.Sprintf(format, "done:1", "1"))
	r.Deploy(fmt.Sprintf(format, "fail:2", "1"), "shop Stalled")
	rotate(r, "2", fmt.Sprintf(format, "fail:2", "2"), "shop Stalled")
	expectVersions(r, "1 web:1/1")
	r.ExpectText(oldValues(r), "shop/web.1.1; push a fix")
}

func TestSecretReachesTheOldTasksOfAPausedUpdate(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first"} {
		t.Run(order, func(t *testing.T) {
			shop := func(image, secret string) string {
				return "shop\n  web " + image + " replicas=3 action=pause order=" + order + " secret=db@" + secret
			}
			r := world.NewShop(t, shop("web:1", "1"))
			r.Deploy(shop("crash:2", "1"), "shop Stalled")
			rotate(r, "2", shop("crash:2", "2"), "shop Stalled")
			r.SettleFor(20*time.Minute, false)
			expectVersions(r, "1 crash:2/2, "+map[string]string{"start-first": "3", "stop-first": "2"}[order]+" web:1/2")
		})
	}
}
