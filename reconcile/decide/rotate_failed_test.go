package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func shopWithDatabase(web, secret string) string {
	return fmt.Sprintf("shop\n  db postgres:15 volume=data secret=db@%s\n"+
		"  web %s replicas=2 order=start-first route=80 after=db secret=db@%[1]s", secret, web)
}

// revokeSecret makes the tasks of the site fail unless they have a value, and waits until a check has seen that.
func (r *releaseWorld) revokeSecret(valid string) {
	r.validSecret = valid
	r.settleFor(2*time.Minute, false)
}

// watchTraffic fails the test if a request could reach another image within a time.
func (r *releaseWorld) watchTraffic(image string, seconds int) {
	r.t.Helper()
	for range seconds {
		r.settleFor(time.Second, false)
		for _, e := range endpoints.Ready(endpoints.Find(r.view(), endpoints.Observer{}, "shop/web").Tasks) {
			if r.image(e.Task.Spec) != image {
				r.t.Fatalf("%s gets traffic:\n%s%s", e.Task.ID, r.do("status", ""), r.do("tasks", ""))
			}
		}
	}
}

func TestRotationGivesAFailedBuildNoTraffic(t *testing.T) {
	for name, c := range map[string]struct {
		answer, failures, valid string
		isAborted               bool
	}{
		"rolled back":             {"500", "shop RolledBack", "2", false},
		"stalled":                 {"503", "shop Stalled", "2", false},
		"not yet stalled":         {"503", "shop open", "2", false},
		"just aborted":            {"503", "shop Stalled", "2", true},
		"rolled back, still down": {"500", "shop RolledBack", "3", false},
		"stalled, still down":     {"503", "shop Stalled", "3", false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, "")
			r.checker = &sites.Checker{}
			r.deploy(shopWithDatabase("on-80:1", "1"), "")
			build := "on-80:2 env.ANSWER=" + c.answer
			r.do("commit c8", shopWithDatabase(build, "1"))
			if c.failures != "shop open" {
				r.settleFor(6*time.Minute, false)
			}
			r.expect(c.failures)
			if c.isAborted {
				r.do("abort shop/web", "")
				r.validSecret = c.valid
			} else {
				r.revokeSecret(c.valid)
			}
			r.watchTraffic("on-80:1", 1)
			r.put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			r.do("commit c8", shopWithDatabase(build, "2"))
			r.watchTraffic("on-80:1", 30)
			for _, e := range endpoints.Ready(endpoints.Find(r.view(), endpoints.Observer{}, "shop/web").Tasks) {
				if e.Manifest.Main().Secrets[0].Ref != "2" {
					t.Errorf("%s serves with the old value", e.Task.ID)
				}
			}
			r.watchTraffic("on-80:1", 420)
			if r.failures() == "" || r.failures() == "shop open" || r.lastGen("db") != 2 || r.oldValues() != "" {
				t.Errorf("want a failure, one restart of db, and the value:\n%s%s%s", r.do("status", ""), r.do("tasks", ""), r.oldValues())
			}
		})
	}
}

func TestValueBeforeARotationIsKeptForARevert(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web web:1")
	stack := r.view().Stacks.Ref("shop").Value
	stack.Stable = &state.Applied{Release: "rotated"}
	r.put(state.Set("shop", stack),
		state.Set("rotated", state.Release{Stack: manifest.Stack{Secrets: []manifest.Secret{{Name: "db", Ref: "3"}}}}),
		state.Set(state.FormerSecret("db", "1"), state.Secret{SetAt: time.Unix(1, 0)}),
		state.Set(state.FormerSecret("db", "2"), state.Secret{SetAt: time.Unix(2, 0)}))
	for _, item := range gc.Collect(r.view()).Items {
		r.put(item...)
	}
	for ref, want := range map[string]bool{"1": false, "2": true} {
		if isKept := r.view().Secrets.Has(state.FormerSecret("db", ref)); isKept != want {
			t.Errorf("the value %s is kept: %t", ref, isKept)
		}
	}
}

func TestRotationAfterARollbackOfTheStackGivesTheBuildNoTraffic(t *testing.T) {
	r := newReleaseWorld(t, "")
	r.checker = &sites.Checker{}
	shop := func(web, cache, secret string) string {
		return shopWithDatabase(web+" after=cache", secret) + "\n  cache " + cache
	}
	r.deploy(shop("on-80:1", "cache:1", "1"), "")
	r.do("commit c8", shop("on-80:2 env.ANSWER=500", "cache:2", "1"))
	r.expect("shop RolledBack")
	r.revokeSecret("2")
	r.put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
	r.do("commit c8", shop("on-80:2 env.ANSWER=500", "cache:2", "2"))
	r.watchTraffic("on-80:1", 180)
	r.expect("shop RolledBack")
	r.expectVersions("2 on-80:1/2")
}

func TestValueAfterAnAbortAwaitsNoSnapshot(t *testing.T) {
	shop := func(image, secret string) string {
		return steppedShop("canary=1,promote", image, secret) + "\n  db db:1 volume=data backup"
	}
	r := newReleaseWorld(t, shop("web:1", "1"))
	r.deploy(shop("web:2", "1"), "shop open")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
	for image, want := range map[string]bool{"web:2": false, "web:3": true} {
		in, err := scenario.Intake("git", "c2", shop(image, "2"))
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Stacks[0].Service("db").Backup.BeforeUpdate = true
		release, item, err := operate.StoreRelease(r.view(), &in.Bundle.Stacks[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		r.put(item...)
		stack := r.view().Stacks.Ref("shop").Value
		stack.Applied = &state.Applied{Release: release}
		if _, isAwaited := volumes.AwaitedGate(r.view(), stack); isAwaited != want {
			t.Errorf("%s awaits a snapshot: %t", image, isAwaited)
		}
	}
}
