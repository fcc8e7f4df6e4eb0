package decide_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// stopService does what `gitopsctl stop` does for some services of shop or for all, and returns the function that starts them.
func stopService(r *world.Shop, services ...string) (start func()) {
	hold := state.Hold{Reason: state.Reason{ID: catalog.ServiceStopped, Message: "stopped by ann"}}
	for _, name := range services {
		hold.Targets = append(hold.Targets, state.HoldTarget{Service: name})
	}
	key := state.HoldName("shop", "user")
	r.Do("advance 1s", "")
	r.Put(state.Holds.Set(key, hold))
	return func() {
		e, _ := state.Holds.Get(r.View(), key)
		r.Put(state.Holds.Delete(key, e.Version))
	}
}

func TestStopDuringACanaryKeepsTheOutcomeOpen(t *testing.T) {
	for name, services := range map[string][]string{"the service": {"web"}, "the stack": nil} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, teamShop(1, "", ""))
			r.Deploy(teamShop(2, "", ""), "shop open")
			start := stopService(r, services...)
			r.Expect("shop open")
			start()
			r.Expect("shop open")
			promoteAll(r)
		})
	}
}

func TestLaterCommitLeavesOutAStoppedCanary(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", ""))
	r.Deploy(teamShop(2, "", ""), "shop open")
	stopService(r, "web")
	r.Expect("shop open")
	r.Deploy(teamShop(2, "", "env.A=1"), "")
}

func TestStopMakesNoFailureDeployed(t *testing.T) {
	for settings, want := range map[string]string{"": "shop RolledBack", "volume=data": "shop Stalled"} {
		t.Run(want, func(t *testing.T) {
			r := world.NewShop(t, "shop\n  web web:1 "+settings)
			r.Deploy("shop\n  web crash:2 "+settings, want)
			stopService(r, "web")
			r.SettleFor(11*time.Minute, false)
			r.Expect(want)
		})
	}
}

func TestAbortOfAStoppedCanaryEndsTheDeployment(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", ""))
	r.Deploy(teamShop(2, "", ""), "shop open")
	start := stopService(r, "web")
	r.Expect("shop open")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	start()
	r.Expect("shop RolledBack")
	expectRunning(r, "web=app:1 worker=app:1")
}
