package volumes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// newTwoNodeWorld deploys a revision on n1, and then adds n2.
func newTwoNodeWorld(t *testing.T, text string) *world.World {
	w := world.ForPlans(t)
	w.DeployRevision("apps", text)
	w.Put(state.Set("n2", state.Node{Name: "n2", Block: "10.2.0.0/20", CPU: 4e9, Memory: 8 << 30}))
	return w
}

func changeFirstNode(w *world.World, change func(*state.Node)) {
	e, _ := w.View().Nodes.Get("n1")
	change(&e.Value)
	w.Put(state.Set("n1", e.Value))
	w.Settle(false)
}

func firstService(w *world.World) status.ServiceStatus {
	return status.All(w.View())[0].Services[0]
}

func TestLostNodeSuggestsFailover(t *testing.T) {
	for words, hasStandby := range map[string]bool{"": false, "standby=manual": true} {
		w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg "+words)
		changeFirstNode(w, func(n *state.Node) { n.Gone = &state.Gone{Since: w.Now} })
		got := firstService(w).Reason.Message
		if strings.Contains(got, "`gitopsctl failover shop/db`") != hasStandby ||
			strings.Contains(got, "volume forget") == hasStandby {
			t.Errorf("%q: %s", words, got)
		}
	}
}

func TestDrainSuggestsMoveAndFailover(t *testing.T) {
	for words, hasStandby := range map[string]bool{"": false, "standby=manual": true} {
		w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg "+words)
		impact := fmt.Sprint(decide.DrainImpact(w.View(), "n1", w.Time()))
		changeFirstNode(w, func(n *state.Node) { n.Availability = state.Drained })
		for _, got := range []string{impact, firstService(w).Reason.Message} {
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
		in := w.ReadRevision("apps", text)
		in.Bundle.Stacks[0].Service("web").Placement.Constraints = []string{constraint}
		plan, err := decide.Forecast(w.View(), in, w.Time())
		if err != nil || len(plan.Steps) != 1 || plan.Steps[0].Action != want {
			t.Errorf("%s: got %+v, %v; want %s", constraint, plan.Steps, err, want)
		}
	}
}

func TestTaskWithoutLeaseRenewalsIsNotHealthy(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 exclusive\n web web:1")
	var watch lease.Watch
	asked, now := map[string]time.Time{}, w.Now
	after := func(d time.Duration, want status.Health) {
		t.Helper()
		now = now.Add(d)
		v := *w.View()
		v.Format = state.StandbyFormat
		watch.Follow(&v, now)
		if item := watch.Lapses(&v, asked, now); len(item) > 0 {
			w.Put(item...)
		}
		if all := status.All(w.View())[0].Services; all[0].Health != want || all[1].Health != status.Healthy {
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

func setCover(w *world.World, cover volumes.StandbyCover) {
	cover.Targets = []state.HoldTarget{{Service: "db", Node: "n1"}}
	w.Put(volumes.StandbyCovers.Set("shop/a", cover))
	w.Settle(false)
}

func TestDrainLeavesATaskToItsSwitchover(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg standby=manual")
	setCover(w, volumes.StandbyCover{SwitchTo: "n2"})
	if got := fmt.Sprint(decide.DrainImpact(w.View(), "n1", w.Time())); !strings.Contains(got, "standby copy on n2") ||
		strings.Contains(got, "STOPPED") {
		t.Errorf("the drain announces %s", got)
	}
	changeFirstNode(w, func(n *state.Node) { n.Availability = state.Drained })
	if firstService(w).Ready != 1 {
		t.Errorf("the task was stopped before the switchover: %+v", firstService(w))
	}
	if setCover(w, volumes.StandbyCover{}); firstService(w).Ready != 0 {
		t.Errorf("the task still runs without a switchover: %+v", firstService(w))
	}
}

func TestLostNodeStatesWhatAFailoverDoes(t *testing.T) {
	w := newTwoNodeWorld(t, "shop\n db db:1 volume=pg standby=automatic")
	changeFirstNode(w, func(n *state.Node) { n.Gone = &state.Gone{Since: w.Now} })
	setCover(w, volumes.StandbyCover{UndoesRestore: true})
	if got := firstService(w).Reason.Message; !strings.Contains(got, "UNDOES THE LAST RESTORE") {
		t.Errorf("after a restore: %s", got)
	}
	setCover(w, volumes.StandbyCover{IsFailingOver: true})
	if got := firstService(w).Reason.Message; strings.Contains(got, "gitopsctl") || !strings.Contains(got, "under way") {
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
		all := status.All(w.View())
		status.ExpireLeases(w.View(), all, c.self, c.leaderless)
		db, web, runs := all[0].Services[0], all[0].Services[1], c.want == state.PhaseRunning
		if db.Tasks[0].Report.Phase != c.want || (db.Ready == 1) != runs || all[0].Ready != runs || web.Ready != 1 {
			t.Errorf("%+v: got %+v", c, all[0])
		}
	}
}
