package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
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
func revokeSecret(r *world.Shop, valid string) {
	r.ValidSecret = valid
	r.SettleFor(2*time.Minute, false)
}

// watchTraffic fails the test if a request could reach another image within a time.
func watchTraffic(r *world.Shop, image string, seconds int) {
	r.T.Helper()
	for range seconds {
		r.SettleFor(time.Second, false)
		for _, e := range endpoints.Ready(endpoints.Find(r.View(), endpoints.Observer{}, "shop/web").Tasks) {
			if r.Image(e.Task.Spec) != image {
				r.T.Fatalf("%s gets traffic:\n%s%s", e.Task.ID, r.Do("status", ""), r.Do("tasks", ""))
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
			r := world.NewShop(t, "")
			r.Checker = &sites.Checker{}
			r.Deploy(shopWithDatabase("on-80:1", "1"), "")
			build := "on-80:2 env.ANSWER=" + c.answer
			r.Do("commit c8", shopWithDatabase(build, "1"))
			if c.failures != "shop open" {
				r.SettleFor(6*time.Minute, false)
			}
			r.Expect(c.failures)
			if c.isAborted {
				r.Do("abort shop/web", "")
				r.ValidSecret = c.valid
			} else {
				revokeSecret(r, c.valid)
			}
			watchTraffic(r, "on-80:1", 1)
			r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			r.Do("commit c8", shopWithDatabase(build, "2"))
			watchTraffic(r, "on-80:1", 30)
			for _, e := range endpoints.Ready(endpoints.Find(r.View(), endpoints.Observer{}, "shop/web").Tasks) {
				if e.Manifest.Main().Secrets[0].Ref != "2" {
					t.Errorf("%s serves with the old value", e.Task.ID)
				}
			}
			watchTraffic(r, "on-80:1", 420)
			if r.Failures() == "" || r.Failures() == "shop open" || r.LastGen("db") != 2 || oldValues(r) != "" {
				t.Errorf("want a failure, one restart of db, and the value:\n%s%s%s", r.Do("status", ""), r.Do("tasks", ""), oldValues(r))
			}
		})
	}
}

func TestValueBeforeARotationIsKeptForARevert(t *testing.T) {
	r := world.NewShop(t, "shop\n  web web:1")
	stack := r.View().Stacks.Ref("shop").Value
	stack.Stable = &state.Applied{Release: "rotated"}
	r.Put(state.Set("shop", stack),
		state.Set("rotated", state.Release{Stack: manifest.Stack{Secrets: []manifest.Secret{{Name: "db", Ref: "3"}}}}),
		state.Set(state.FormerSecret("db", "1"), state.Secret{SetAt: time.Unix(1, 0)}),
		state.Set(state.FormerSecret("db", "2"), state.Secret{SetAt: time.Unix(2, 0)}))
	for _, item := range gc.Collect(r.View()).Items {
		r.Put(item...)
	}
	for ref, want := range map[string]bool{"1": false, "2": true} {
		if isKept := r.View().Secrets.Has(state.FormerSecret("db", ref)); isKept != want {
			t.Errorf("the value %s is kept: %t", ref, isKept)
		}
	}
}

func TestRotationAfterARollbackOfTheStackGivesTheBuildNoTraffic(t *testing.T) {
	r := world.NewShop(t, "")
	r.Checker = &sites.Checker{}
	shop := func(web, cache, secret string) string {
		return shopWithDatabase(web+" after=cache", secret) + "\n  cache " + cache
	}
	r.Deploy(shop("on-80:1", "cache:1", "1"), "")
	r.Do("commit c8", shop("on-80:2 env.ANSWER=500", "cache:2", "1"))
	r.Expect("shop RolledBack")
	revokeSecret(r, "2")
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
	r.Do("commit c8", shop("on-80:2 env.ANSWER=500", "cache:2", "2"))
	watchTraffic(r, "on-80:1", 180)
	r.Expect("shop RolledBack")
	expectVersions(r, "2 on-80:1/2")
}

func TestValueAfterAnAbortAwaitsNoSnapshot(t *testing.T) {
	shop := func(image, secret string) string {
		return steppedShop("canary=1,promote", image, secret) + "\n  db db:1 volume=data backup"
	}
	r := world.NewShop(t, shop("web:1", "1"))
	r.Deploy(shop("web:2", "1"), "shop open")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
	for image, want := range map[string]bool{"web:2": false, "web:3": true} {
		in, err := scenario.Intake("git", "c2", shop(image, "2"))
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Stacks[0].Service("db").Backup.BeforeUpdate = true
		release, item, err := operate.StoreRelease(r.View(), &in.Bundle.Stacks[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Put(item...)
		stack := r.View().Stacks.Ref("shop").Value
		stack.Applied = &state.Applied{Release: release}
		if _, isAwaited := volumes.AwaitedGate(r.View(), stack); isAwaited != want {
			t.Errorf("%s awaits a snapshot: %t", image, isAwaited)
		}
	}
}
