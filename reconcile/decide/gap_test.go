package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func gapOf(w *world.World, service string) state.Gap { return w.View().Services.Ref(service).Value.Gap }

// awaitedTask returns the task to which the name of a service leads clients that wait, or "".
func awaitedTask(w *world.World, service string) string {
	for _, t := range endpoints.Resolve(endpoints.Find(w.View(), endpoints.Observer{}, service).Tasks) {
		if t.IsAwaited {
			return t.ID
		}
	}
	return ""
}

func TestClientsWaitUntilTheSuccessorServesOrTheLimit(t *testing.T) {
	w, run := world.ThreeNodes(t)
	update := func(tag, task string, start time.Duration) (awaited string) {
		w.Unready = task
		run("commit c"+tag, "shop\n  web on-80:"+tag+" port=8080:80")
		w.SettleFor(start, false)
		awaited = awaitedTask(w, "shop/web")
		w.Unready = ""
		w.SettleFor(time.Minute, false)
		return awaited
	}
	update("1", "", time.Second)
	if g := gapOf(w, "shop/web"); g.Gen != 0 {
		t.Errorf("a first deployment has a gap: %+v", g)
	}
	if got := update("2", "shop/web.1.2", 5*time.Second); got != "shop/web.1.2" {
		t.Errorf("clients wait for %q", got)
	}
	if g := gapOf(w, "shop/web"); g.Waits || !g.IsOver || !slices.Equal(g.Ports, []uint16{80}) || g.Last.Std().Round(time.Second) != 5*time.Second {
		t.Errorf("after a start of 5s: %+v", g)
	}
	if got := update("3", "shop/web.1.3", 30*time.Second); got != "" {
		t.Errorf("clients wait for %s beyond the limit", got)
	}
	if g := gapOf(w, "shop/web"); g.Released.Sub(g.Began) != state.WaitLimit || g.Last.Std() < 29*time.Second {
		t.Errorf("after a start of 30s: %+v", g)
	}
	if got := update("4", "shop/web.1.4", 5*time.Second); got != "" {
		t.Errorf("clients wait for %s although the last gap was too long", got)
	}
	if got := update("5", "shop/web.1.5", 5*time.Second); got != "shop/web.1.5" {
		t.Errorf("after a short gap, clients wait for %q", got)
	}
}

func TestClientsKeepWaitingThroughASecondCommit(t *testing.T) {
	w, run := world.ThreeNodes(t)
	for i, unready := range []string{"", "shop/web.1.2", "shop/web.1.3"} {
		w.Sockets = map[string]string{"shop/web.1.2": "on"}
		w.Unready = unready
		run(fmt.Sprint("commit c", i), fmt.Sprint("shop\n  web on-80:", i, " port=8080:80"))
		w.SettleFor(8*time.Second, false)
		if got := awaitedTask(w, "shop/web"); got != unready {
			t.Errorf("after commit %d, clients wait for %q", i, got)
		}
	}
	w.SettleFor(time.Minute, false)
	if g := gapOf(w, "shop/web"); g.Released.Sub(g.Began) != state.WaitLimit {
		t.Errorf("the second commit has changed the limit: %+v", g)
	}
}

func TestDrainWaitsForThePortsOfEachReplacement(t *testing.T) {
	w, run := world.ThreeNodes(t)
	run("available n2 pause", "")
	run("available n3 pause", "")
	run("commit c1", "shop\n  web on-80-81:1 replicas=2")
	w.SettleFor(time.Minute, false)
	run("available n2 active", "")
	w.Sockets = map[string]string{"shop/web.1.3": "on-80"}
	run("available n1 drain", "")
	w.SettleFor(time.Hour, false)
	if why := w.View().Services.Ref("shop/web").Value.Reason; why.ID != catalog.TaskMoveStalled || !w.View().Tasks.Has("shop/web.2.2") {
		t.Errorf("the second replica must stay: %+v", why)
	}
	w.Sockets = nil
	w.SettleFor(time.Minute, false)
	if why := w.View().Services.Ref("shop/web").Value.Reason; why.ID != "" || w.View().Tasks.Has("shop/web.2.2") {
		t.Errorf("the drain must continue: %+v", why)
	}
}

func TestClientsWaitOnlyWhereTheyWouldBeRefused(t *testing.T) {
	for name, service := range map[string]string{
		"another task is ready": "on-80:%s replicas=2",
		"it listens nowhere":    "on:%s",
	} {
		w, run := world.ThreeNodes(t)
		run("commit c1", "shop\n  web "+fmt.Sprintf(service, "1"))
		w.SettleFor(time.Minute, false)
		w.Unready = "shop/web.1.3"
		run("commit c2", "shop\n  web "+fmt.Sprintf(service, "2"))
		w.SettleFor(time.Second, false)
		if g := gapOf(w, "shop/web"); g.Gen != 0 || awaitedTask(w, "shop/web") != "" {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

func TestFailedSuccessorLeavesTheLastGap(t *testing.T) {
	w, run := world.ThreeNodes(t)
	for i, image := range []string{"on-80:1", "on-80:2", "crash:3"} {
		run(fmt.Sprint("commit c", i), "shop\n  web "+image)
		w.SettleFor(10*time.Minute, false)
	}
	if g := gapOf(w, "shop/web"); g.Gen != 4 || !g.WasPassedOn || g.Waits || !g.IsOver || g.Last == 0 || g.Last.Std() > time.Second {
		t.Errorf("got %+v", g)
	}
}
