package decide_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// newTwoNodeWorld deploys a revision on n1, and then adds n2.
func newTwoNodeWorld(t *testing.T, text string) *world {
	w := newPlanWorld(t)
	w.deployRevision("apps", text)
	w.put(state.Set("n2", state.Node{Name: "n2", Block: "10.2.0.0/20", CPU: 4e9, Memory: 8 << 30}))
	return w
}

func (w *world) changeFirstNode(change func(*state.Node)) {
	e, _ := w.view().Nodes.Get("n1")
	change(&e.Value)
	w.put(state.Set("n1", e.Value))
	w.settle(false)
}

func (w *world) firstService() status.ServiceStatus {
	return status.All(w.view())[0].Services[0]
}

func TestLostNodeSuggestsFailover(t *testing.T) {
	for words, hasStandby := range map[string]bool{"": false, "standby=manual": true} {
		w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg "+words)
		w.changeFirstNode(func(n *state.Node) { n.Gone = &state.Gone{Since: w.now} })
		got := w.firstService().Reason.Message
		if strings.Contains(got, "`gitopsctl failover shop/db`") != hasStandby ||
			strings.Contains(got, "volume forget") == hasStandby {
			t.Errorf("%q: %s", words, got)
		}
	}
}

func TestDrainSuggestsMoveAndFailover(t *testing.T) {
	for words, hasStandby := range map[string]bool{"": false, "standby=manual": true} {
		w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg "+words)
		impact := fmt.Sprint(decide.DrainImpact(w.view(), "n1", w.time()))
		w.changeFirstNode(func(n *state.Node) { n.Availability = state.Drained })
		for _, got := range []string{impact, w.firstService().Reason.Message} {
			if !strings.Contains(got, "volume move") || strings.Contains(got, "failover shop/db") != hasStandby {
				t.Errorf("%q: %s", words, got)
			}
		}
	}
}

func TestPlanThatMovesATaskIsNotInPlace(t *testing.T) {
	const text = "shop\n web web:1"
	for constraint, want := range map[string]plan.Action{
		"node.hostname==n1": plan.ActUpdate, "node.hostname==n2": plan.ActReplace,
	} {
		w := newTwoNodeWorld(t, text)
		in := w.readRevision("apps", text)
		in.Bundle.Stacks[0].Service("web").Placement.Constraints = []string{constraint}
		plan, err := decide.Forecast(w.view(), in, w.time())
		if err != nil || len(plan.Steps) != 1 || plan.Steps[0].Action != want {
			t.Errorf("%s: got %+v, %v; want %s", constraint, plan.Steps, err, want)
		}
	}
}

func TestTaskWithoutLeaseRenewalsIsNotHealthy(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 exclusive\n web web:1")
	var watch lease.Watch
	asked, now := map[string]time.Time{}, w.now
	after := func(d time.Duration, want status.Health) {
		t.Helper()
		now = now.Add(d)
		v := *w.view()
		v.Format = state.StandbyFormat
		watch.Follow(&v, now)
		if item := watch.Lapses(&v, asked, now); len(item) > 0 {
			w.put(item...)
		}
		if all := status.All(w.view())[0].Services; all[0].Health != want || all[1].Health != status.Healthy {
			t.Fatalf("db is %s and web is %s, want db %s", all[0].Health, all[1].Health, want)
		}
	}
	after(0, status.Healthy) // a new leader has had no request yet
	asked["n1"] = now
	after(5*time.Second, status.Healthy)
	after(3*time.Second, status.Degraded)
	watch, asked = lease.Watch{}, map[string]time.Time{} // the next leader keeps the record
	after(time.Second, status.Degraded)
	asked["n1"] = now
	after(0, status.Healthy)
}

func (w *world) setCover(cover volumes.StandbyCover) {
	cover.Targets = []state.HoldTarget{{Service: "db", Node: "n1"}}
	w.put(volumes.StandbyCovers.Set("shop/a", cover))
	w.settle(false)
}

func TestDrainLeavesATaskToItsSwitchover(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg standby=manual")
	w.setCover(volumes.StandbyCover{SwitchTo: "n2"})
	if got := fmt.Sprint(decide.DrainImpact(w.view(), "n1", w.time())); !strings.Contains(got, "standby copy on n2") ||
		strings.Contains(got, "STOPPED") {
		t.Errorf("the drain announces %s", got)
	}
	w.changeFirstNode(func(n *state.Node) { n.Availability = state.Drained })
	if w.firstService().Ready != 1 {
		t.Errorf("the task was stopped before the switchover: %+v", w.firstService())
	}
	if w.setCover(volumes.StandbyCover{}); w.firstService().Ready != 0 {
		t.Errorf("the task still runs without a switchover: %+v", w.firstService())
	}
}

func TestLostNodeStatesWhatAFailoverDoes(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg standby=automatic")
	w.changeFirstNode(func(n *state.Node) { n.Gone = &state.Gone{Since: w.now} })
	w.setCover(volumes.StandbyCover{UndoesRestore: true})
	if got := w.firstService().Reason.Message; !strings.Contains(got, "UNDOES THE LAST RESTORE") {
		t.Errorf("after a restore: %s", got)
	}
	w.setCover(volumes.StandbyCover{IsFailingOver: true})
	if got := w.firstService().Reason.Message; strings.Contains(got, "gitopsctl") || !strings.Contains(got, "under way") {
		t.Errorf("during a failover: %s", got)
	}
}

func TestNodeWithoutALeaderReportsThatItKilledItsTask(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg standby=manual\n web web:1")
	for _, c := range []struct {
		self       string
		leaderless time.Duration
		want       state.Phase
	}{
		{"n1", 5 * time.Second, state.PhaseRunning}, {"n1", time.Minute, state.PhaseWaiting},
		{"n2", time.Minute, state.PhaseUnknown},
	} {
		all := status.All(w.view())
		status.ExpireLeases(w.view(), all, c.self, c.leaderless)
		db, web, runs := all[0].Services[0], all[0].Services[1], c.want == state.PhaseRunning
		if db.Tasks[0].Report.Phase != c.want || (db.Ready == 1) != runs || all[0].Ready != runs || web.Ready != 1 {
			t.Errorf("%+v: got %+v", c, all[0])
		}
	}
}
