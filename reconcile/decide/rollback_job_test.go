package decide_test

import (
	"fmt"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestRollbackAfterARotationRepeatsNoJob(t *testing.T) {
	for name, c := range map[string]struct{ stack, services string }{
		"by default":        {services: "after=migrate:completed"},
		"rollback: service": {services: "after=migrate:completed rolls-back-alone"},
		"a hook":            {stack: " pre=migrate", services: "rolls-back-alone"},
	} {
		t.Run(name, func(t *testing.T) {
			shop := func(version int, secret, build string) string {
				const text = "shop%s\n  migrate done:%d job %s\n  web app:%[2]d replicas=2 canary=1,promote %[3]s %s\n  worker app:%[2]d %[3]s %s"
				return fmt.Sprintf(text, c.stack, version, "secret=db@"+secret+" env.BUILD="+build, c.services)
			}
			r := world.NewShop(t, shop(1, "1", "a"))
			r.Deploy(shop(2, "1", "a"), "shop open")
			rotate(r, "2", shop(2, "2", "a"), "shop open")
			r.Deploy(shop(2, "2", "b"), "shop open")
			r.Deploy(shop(2, "2", "c"), "shop open") // the first run is no longer retained
			r.Do("abort shop/web", "")
			r.Expect("shop RolledBack")
			runs := r.LastGen("migrate")
			r.RollBack("c1")
			r.Expect("")
			expectRunning(r, "web=app:1 worker=app:1")
			if r.LastGen("migrate") != runs {
				t.Errorf("the job has run again:\n%s", r.Do("tasks", ""))
			}
			if ref := r.View().ServiceSpec(r.View().Services.Ref("shop/migrate").Value.Target).Main().Secrets[0].Ref; ref != "2" {
				t.Errorf("its next run would get value %s of the secret", ref)
			}
		})
	}
}

func TestStalledRollbackStaysStalledInTheHistory(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "secret=db@1", "action=pause"))
	r.Deploy(teamShop(2, "secret=db@1", "action=pause"), "shop open")
	rotate(r, "2", teamShop(2, "secret=db@2", "action=pause"), "shop open")
	r.Crashes = "shop/worker"
	r.RollBack("c1")
	r.Expect("shop Stalled")
	e, _ := r.View().Stacks.Get("shop")
	if *e.Value.Applied != *e.Value.Stable {
		t.Fatalf("the rollback is not to the stable release:\n%s", r.Do("status", ""))
	}
	r.Do("unpin shop", "")
	r.Do("again", "")
	if o := r.Stack().History[0]; o.Kind != state.Stalled || !o.Started.Equal(e.Value.Outcome.Started) {
		t.Errorf("the history begins with %+v", o)
	}
}
