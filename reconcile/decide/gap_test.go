package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (w *world) gapOf(service string) state.Gap { return w.view().Services.Ref(service).Value.Gap }

// awaited returns the task to which the name of a service leads clients that wait, or "".
func (w *world) awaited(service string) string {
	for _, t := range endpoints.Resolve(endpoints.Find(w.view(), endpoints.Observer{}, service).Tasks) {
		if t.IsAwaited {
			return t.ID
		}
	}
	return ""
}

func TestClientsWaitUntilTheSuccessorServesOrTheLimit(t *testing.T) {
	w, run := threeNodes(t)
	update := func(tag, task string, start time.Duration) (awaited string) {
		w.unready = task
		run("commit c"+tag, "shop\n  web on-80:"+tag+" port=8080:80")
		w.settleFor(start, false)
		awaited = w.awaited("shop/web")
		w.unready = ""
		w.settleFor(time.Minute, false)
		return awaited
	}
	update("1", "", time.Second)
	if g := w.gapOf("shop/web"); g.Gen != 0 {
		t.Errorf("a first deployment has a gap: %+v", g)
	}
	if got := update("2", "shop/web.1.2", 5*time.Second); got != "shop/web.1.2" {
		t.Errorf("clients wait for %q", got)
	}
	if g := w.gapOf("shop/web"); g.Waits || !g.IsOver || !slices.Equal(g.Ports, []uint16{80}) || g.Last.Std().Round(time.Second) != 5*time.Second {
		t.Errorf("after a start of 5s: %+v", g)
	}
	if got := update("3", "shop/web.1.3", 30*time.Second); got != "" {
		t.Errorf("clients wait for %s beyond the limit", got)
	}
	if g := w.gapOf("shop/web"); g.Released.Sub(g.Began) != state.WaitLimit || g.Last.Std() < 29*time.Second {
		t.Errorf("after a start of 30s: %+v", g)
	}
	if got := update("4", "shop/web.1.4", 5*time.Second); got != "" {
		t.Errorf("clients wait for %s although the last gap was too long", got)
	}
	if got := update("5", "shop/web.1.5", 5*time.Second); got != "shop/web.1.5" {
		t.Errorf("after a short gap, clients wait for %q", got)
	}
}

func TestClientsWaitOnlyWhereTheyWouldBeRefused(t *testing.T) {
	for name, service := range map[string]string{
		"another task is ready": "on-80:%s replicas=2",
		"it listens nowhere":    "on:%s",
	} {
		w, run := threeNodes(t)
		run("commit c1", "shop\n  web "+fmt.Sprintf(service, "1"))
		w.settleFor(time.Minute, false)
		w.unready = "shop/web.1.3"
		run("commit c2", "shop\n  web "+fmt.Sprintf(service, "2"))
		w.settleFor(time.Second, false)
		if g := w.gapOf("shop/web"); g.Gen != 0 || w.awaited("shop/web") != "" {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

func TestFailedSuccessorLeavesTheLastGap(t *testing.T) {
	w, run := threeNodes(t)
	for i, image := range []string{"on-80:1", "on-80:2", "crash:3"} {
		run(fmt.Sprint("commit c", i), "shop\n  web "+image)
		w.settleFor(10*time.Minute, false)
	}
	if g := w.gapOf("shop/web"); g.Gen != 3 || g.Waits || !g.IsOver || g.Last == 0 || g.Last.Std() > time.Second {
		t.Errorf("got %+v", g)
	}
}
