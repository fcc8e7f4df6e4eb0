package decide_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// stop does what `gitopsctl stop` does for some services of shop or for all, and returns the function that starts them.
func (r *releaseWorld) stop(services ...string) (start func()) {
	hold := state.Hold{Reason: state.Reason{ID: catalog.ServiceStopped, Message: "stopped by ann"}}
	for _, name := range services {
		hold.Targets = append(hold.Targets, state.HoldTarget{Service: name})
	}
	key := state.HoldName("shop", "user")
	r.do("advance 1s", "")
	r.put(state.Holds.Set(key, hold))
	return func() {
		e, _ := state.Holds.Get(r.view(), key)
		r.put(state.Holds.Delete(key, e.Version))
	}
}

func TestStopDuringACanaryKeepsTheOutcomeOpen(t *testing.T) {
	for name, services := range map[string][]string{"the service": {"web"}, "the stack": nil} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, teamShop(1, "", ""))
			r.deploy(teamShop(2, "", ""), "shop open")
			start := r.stop(services...)
			r.expect("shop open")
			start()
			r.expect("shop open")
			r.promoteAll()
		})
	}
}

func TestLaterCommitLeavesOutAStoppedCanary(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", ""))
	r.deploy(teamShop(2, "", ""), "shop open")
	r.stop("web")
	r.expect("shop open")
	r.deploy(teamShop(2, "", "env.A=1"), "")
}

func TestStopMakesNoFailureDeployed(t *testing.T) {
	for settings, want := range map[string]string{"": "shop RolledBack", "volume=data": "shop Stalled"} {
		t.Run(want, func(t *testing.T) {
			r := newReleaseWorld(t, "shop\n  web web:1 "+settings)
			r.deploy("shop\n  web crash:2 "+settings, want)
			r.stop("web")
			r.settleFor(11*time.Minute, false)
			r.expect(want)
		})
	}
}

func TestAbortOfAStoppedCanaryEndsTheDeployment(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", ""))
	r.deploy(teamShop(2, "", ""), "shop open")
	start := r.stop("web")
	r.expect("shop open")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	start()
	r.expect("shop RolledBack")
	r.expectRunning("web=app:1 worker=app:1")
}
