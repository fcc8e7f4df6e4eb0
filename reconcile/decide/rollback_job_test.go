package decide_test

import (
	"fmt"
	"testing"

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
			r := newReleaseWorld(t, shop(1, "1", "a"))
			r.deploy(shop(2, "1", "a"), "shop open")
			r.rotate("2", shop(2, "2", "a"), "shop open")
			r.deploy(shop(2, "2", "b"), "shop open")
			r.deploy(shop(2, "2", "c"), "shop open") // the first run is no longer retained
			r.do("abort shop/web", "")
			r.expect("shop RolledBack")
			runs := r.lastGen("migrate")
			r.rollBack("c1")
			r.expect("")
			r.expectRunning("web=app:1 worker=app:1")
			if r.lastGen("migrate") != runs {
				t.Errorf("the job has run again:\n%s", r.do("tasks", ""))
			}
			if ref := r.view().ServiceSpec(r.view().Services.Ref("shop/migrate").Value.Target).Main().Secrets[0].Ref; ref != "2" {
				t.Errorf("its next run would get value %s of the secret", ref)
			}
		})
	}
}

func TestStalledRollbackStaysStalledInTheHistory(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "secret=db@1", "action=pause"))
	r.deploy(teamShop(2, "secret=db@1", "action=pause"), "shop open")
	r.rotate("2", teamShop(2, "secret=db@2", "action=pause"), "shop open")
	r.crashes = "shop/worker"
	r.rollBack("c1")
	r.expect("shop Stalled")
	e, _ := r.view().Stacks.Get("shop")
	if *e.Value.Applied != *e.Value.Stable {
		t.Fatalf("the rollback is not to the stable release:\n%s", r.do("status", ""))
	}
	r.do("unpin shop", "")
	r.do("again", "")
	if o := r.stack().History[0]; o.Kind != state.Stalled || !o.Started.Equal(e.Value.Outcome.Started) {
		t.Errorf("the history begins with %+v", o)
	}
}
