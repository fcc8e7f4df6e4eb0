package sites_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func expectFailures(w *world.World, within time.Duration, want string) {
	w.T.Helper()
	if w.SettleFor(within, false); w.Failures() != want {
		w.T.Fatalf("got %q, want %q: %+v", w.Failures(), want, status.All(w.View()))
	}
}

func TestStoppedServiceHoldsNothingAndIsCheckedAtItsStart(t *testing.T) {
	w, run := idleSite(t)
	hold := state.HoldName("shop", "user")
	w.Put(state.Holds.Set(hold, state.Hold{Reason: state.Reason{ID: "service.stopped"}}))
	w.SettleFor(5*time.Second, false)
	edits := map[string]string{"shop": "on-80:2 env.ANSWER=500"}
	run("commit c2", siteStacks(edits))
	expectFailures(w, 10*time.Second, "")

	edits["blog"] = "on-80:2 env.ANSWER=500"
	run("commit c3", siteStacks(edits))
	expectFailures(w, 25*time.Second, "blog RolledBack")

	e, _ := state.Holds.Get(w.View(), hold)
	w.Put(state.Holds.Delete(hold, e.Version))
	expectFailures(w, time.Minute, "blog RolledBack, shop RolledBack")
}

func TestCandidatesStallAndNameEachOther(t *testing.T) {
	w, run := idleSite(t)
	edits := map[string]string{"api": "on-80:2 env.ANSWER=500", "blog": "on-80:2"}
	run("commit c2", siteStacks(edits))
	expectFailures(w, time.Minute, "api Stalled, blog Stalled")
	if status := run("status", ""); !strings.Contains(status, "change of api may be") || !strings.Contains(status, "change of blog may be") {
		t.Errorf("the candidates are not named:\n%s", status)
	}
	delete(edits, "api")
	run("commit c3", siteStacks(edits))
	expectFailures(w, 2*time.Minute, "")
}

func TestCommitReturnsCompanionsThatDidNotFailThemselves(t *testing.T) {
	const bad = "on-80:2 env.ANSWER=500"
	for name, c := range map[string]struct {
		edits        map[string]string
		failed, left string
	}{
		"its caller":        {map[string]string{"api": bad, "shop": "on-80:2"}, "api RolledBack, shop RolledBack", ""},
		"another bad image": {map[string]string{"api": bad, "blog": bad}, "api RolledBack, blog RolledBack", "blog RolledBack"},
	} {
		t.Run(name, func(t *testing.T) {
			w, run := idleSite(t)
			run("commit c2", siteStacks(c.edits))
			expectFailures(w, 2*time.Minute, c.failed)
			before := w.View().Services.Ref("blog/web").Value.Gen
			c.edits["api"] = "on-80:3"
			run("commit c3", siteStacks(c.edits))
			expectFailures(w, time.Minute, c.left)
			if w.View().Services.Ref("blog/web").Value.Gen != before {
				t.Error("blog got another task")
			}
		})
	}
}
