package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// otherStacks keeps a rename within the prune budget.
const otherStacks = "\nx\n x x:1\ny\n y y:1\nz\n z z:1"

// answerAt returns the service that answers every connection to a host port, or "".
func answerAt(w *world.World, port uint16) string {
	for _, pub := range endpoints.Publish(w.View(), w.Endpoints(), "n1") {
		for _, p := range pub.Ports {
			listening := 0
			for id, e := range w.View().TasksOf(pub.Service) {
				r, _ := w.View().Reports.Get(id)
				addr := endpoints.Task{Task: &e.Value}.Addr(w.View().ServiceSpec(e.Value.Spec).Networks[0].Network)
				isOpen := r.Value.Sockets != nil && slices.Contains(r.Value.Sockets.Open, fmt.Sprint(p.Target, "/tcp"))
				if isOpen && slices.Contains(pub.Backends, addr) {
					listening++
				}
			}
			if p.Published == port && listening > 0 && listening == len(pub.Backends) {
				return pub.Service
			}
		}
	}
	return ""
}

// A client of port 8080 is served after every step, unless the plan announces downtime. New tasks listen after 20 seconds.
func TestPortsMoveWithAnnouncedDowntimeOnly(t *testing.T) {
	const first = " order=start-first"
	const web = "shop\n web on-80:1 port=8080:80"
	for name, c := range map[string]struct {
		before, after, serves string
		isDown                bool
	}{
		"container port":           {web, "shop\n web on-90:1 port=8080:90" + first, "shop/web", false},
		"container port, replicas": {web + " replicas=3", "shop\n web on-90:1 port=8080:90 replicas=3", "shop/web", false},
		"swap": {
			web + "\n api on-90:1 port=8081:90", "shop\n web on-80:1 port=8081:80\n api on-90:1 port=8080:90", "shop/api", false,
		},
		"swap with new images": {
			web + "\n api on-90:1 port=8081:90",
			"shop\n web on-80:2 port=8081:80" + first + "\n api on-90:2 port=8080:90" + first, "shop/api", false,
		},
		"three stacks rotate": {
			web + "\na\n a on-80:1 port=8081:80\nb\n b on-80:1 port=8082:80",
			"shop\n web on-80:1 port=8081:80\na\n a on-80:1 port=8082:80\nb\n b on-80:1 port=8080:80", "b/b", false,
		},
		"to a neighbor": {web + "\n api on-80:1", "shop\n web on-80:1\n api on-80:1 port=8080:80", "shop/api", false},
		"to a neighbor with a new image": {
			web + "\n api on-80:1", "shop\n web on-80:1\n api on-80:2 port=8080:80" + first, "shop/api", false,
		},
		"service name":             {web, "shop\n site on-80:1 port=8080:80" + first, "shop/site", false},
		"service name, stop-first": {web, "shop\n site on-80:1 port=8080:80", "shop/site", true},
		"service name, data":       {web + " volume=v", "shop\n site on-80:1 port=8080:80 volume=v" + first, "shop/site", true},
		"stack name":               {web, "mall\n web on-80:1 port=8080:80" + first, "mall/web", false},
		"stack name, stop-first":   {web, "mall\n web on-80:1 port=8080:80", "mall/web", true},
		"stack name, data":         {web + " bind=/srv", "mall\n web on-80:1 port=8080:80 bind=/srv" + first, "mall/web", true},
		"other stack":              {web + "\n a a:1", "shop\n a a:1\nmall\n web on-80:1 port=8080:80" + first, "mall/web", false},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.ForPlans(t)
			w.DeployRevision("apps", c.before+otherStacks)
			plan := w.Forecast(c.after + otherStacks)
			if strings.Contains(plan, forecast.ReasonDowntime) != c.isDown || strings.Contains(plan, "refuse") {
				t.Errorf("the plan is\n%s", plan)
			}
			w.Accept(w.ReadRevision("apps", c.after+otherStacks))
			began, wasDown := w.Now, false
			for range 120 {
				w.Now = w.Now.Add(time.Second)
				w.Propose(w.Decide())
				wasDown = wasDown || answerAt(w, 8080) == ""
				w.Sockets = map[string]string{}
				for id, e := range w.View().Tasks.All() {
					if e.Value.Made.After(began) && w.Now.Sub(e.Value.Made) < 20*time.Second {
						w.Sockets[id] = "on"
					}
				}
				w.Nodes()
				wasDown = wasDown || answerAt(w, 8080) == ""
				for _, pub := range endpoints.Publish(w.View(), w.Endpoints(), "n1") {
					if len(pub.Displaced) > 0 && strings.Contains(name, "name") {
						t.Fatalf("%s is reported as displaced from its port", state.Keys(pub.Displaced))
					}
				}
			}
			if got := answerAt(w, 8080); got != c.serves || wasDown != c.isDown {
				t.Errorf("%q answers; it was down: %t", got, wasDown)
			}
			for _, st := range status.All(w.View()) {
				if !st.Ready || st.Removing {
					t.Errorf("%s is not deployed: %v", st.Name, st.Reasons)
				}
			}
		})
	}
}

func TestFailedRenameLeavesTheOldTask(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web on-80:1 port=8080:80")
	w.DeployRevision("apps", "shop\n site on-80:1 port=8080:81 order=start-first")
	isRolledBack := deployment.WentBack(w.View().Stacks.Ref("shop").Value)
	if got := answerAt(w, 8080); got != "shop/web" || w.View().Tasks.Ref("shop/web.1.1") == nil || !isRolledBack {
		t.Errorf("%q answers, with the outcome %+v", got, w.OutcomeOf("shop"))
	}
}

func TestFailedSwapRestoresBothPorts(t *testing.T) {
	for _, web := range []string{"crash:1 port=8081:80", "crash:1 port=8081:80 order=start-first"} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web on-80:1 port=8080:80\n api on-90:1 port=8081:90")
		w.Accept(w.ReadRevision("apps", "shop\n api on-90:1 port=8080:90\n web "+web))
		w.SettleFor(time.Minute, false)
		if got := answerAt(w, 8080) + " " + answerAt(w, 8081); got != "shop/web shop/api" {
			t.Errorf("%s: %q answer, with the outcome %+v", web, got, w.OutcomeOf("shop"))
		}
	}
}

func TestFailedRecipientReturnsThePort(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n blue on-80:1 port=8080:80\n green on-80:1")
	w.Accept(w.ReadRevision("apps", "shop\n blue on-80:1\n green crash:1 port=8080:80 order=start-first"))
	w.SettleFor(time.Minute, false)
	if got := answerAt(w, 8080); got != "shop/blue" {
		t.Errorf("%q answers, with the outcome %+v", got, w.OutcomeOf("shop"))
	}
}

// A host port that never worked in a service gives no baseline to roll back to.
func TestSwapToAClosedPortStalls(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web on-80:1 port=8080:80\n api on-90:1 port=8081:90")
	w.DeployRevision("apps", "shop\n web on-80:1 port=8081:81\n api on-90:1 port=8080:90")
	if o := w.OutcomeOf("shop"); o.Kind != state.Stalled || o.Reason.ID != catalog.PortClosed {
		t.Errorf("the outcome is %+v", o)
	}
}

func TestRenamedStackMakesRoom(t *testing.T) {
	const web = "\n web on-80:1 port=8080:80 order=start-first reserve=6GiB net=site@site"
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop"+web+otherStacks)
	w.Accept(w.ReadRevision("apps", "mall"+web+otherStacks))
	w.SettleFor(time.Minute, false)
	if got := answerAt(w, 8080); got != "mall/web" {
		t.Errorf("%q answers", got)
	}
}

func TestForecastWarnsOfCoupledChanges(t *testing.T) {
	const stack = "shop\n app on-8000:1 order=start-first %s\n proxy on-80:1 order=start-first %s"
	for _, c := range [][3]string{
		{"env.PORT=9000", "env.TO=app:9000", ""}, // a number in a setting need not be a port
		{"env.PORT=8000 net=back", "env.TO=app:8000 net=back", "changes networks"},
		{"env.PORT=8000 env.A=1", "env.TO=app:8000 env.A=1", ""},
	} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", fmt.Sprintf(stack, "env.PORT=8000", "env.TO=app:8000"))
		got := w.Forecast(fmt.Sprintf(stack, c[0], c[1]))
		if !strings.Contains(got, c[2]) || strings.Contains(got, forecast.ReasonDowntime) != (c[2] != "") {
			t.Errorf("%v: %s", c, got)
		}
	}
}

func TestOldTaskServesUntilTheNewOneListens(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n app on-80:1")
	w.Accept(w.ReadRevision("apps", "shop\n app on:2 order=start-first"))
	for _, want := range []string{"shop/app.1.1", "shop/app.1.2"} { // the wait has a limit
		w.SettleFor(30*time.Second, false)
		if got := endpoints.Resolve(w.Endpoints()[0].Tasks); len(got) != 1 || got[0].ID != want {
			t.Errorf("%d tasks get traffic, want only %s", len(got), want)
		}
	}
}

// reportFor has a node repeat a report every minute while the leader decides.
func reportFor(w *world.World, span time.Duration, task string, r state.Report) {
	r.Node = "n1"
	for end := w.Now.Add(span); w.Now.Before(end); w.Now = w.Now.Add(time.Minute) {
		r.Reason.Message = w.Now.String()
		w.Put(state.Set(task, r))
		for range 3 {
			w.Propose(w.Decide())
		}
	}
}

func TestUpdateWaitsForItsImage(t *testing.T) {
	for _, words := range []string{"", "order=start-first", "blue-green=1s,1s"} {
		for id, want := range map[string]state.OutcomeKind{"image.pulling": "", "image.registry": state.Stalled} {
			w := world.ForPlans(t)
			w.DeployRevision("apps", "shop rollback=stack\n web on-80:1 port=8080:80")
			w.Accept(w.ReadRevision("apps", "shop rollback=stack\n web on-80:2 port=8080:80 "+words))
			w.Propose(w.Decide())
			reportFor(w, 90*time.Minute, "shop/web.1.2", state.Report{Phase: state.PhasePulling, Reason: state.Reason{ID: id}})
			if o := w.OutcomeOf("shop"); o.Kind != want || answerAt(w, 8080) == "" {
				t.Errorf("%s, %s: while it waits: %+v", words, id, o)
			}
			reportFor(w, 4*time.Minute, "shop/web.1.2", state.Report{Phase: state.PhasePulling}) // it has its whole deadline
			w.Settle(false)
			if o := w.OutcomeOf("shop"); o.Kind != state.Deployed {
				t.Errorf("%s, %s: afterwards: %+v", words, id, o)
			}
		}
	}
}

func TestUnpublishedPortFailsAnUpdate(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web on-80:1 port=8080:80")
	w.Accept(w.ReadRevision("apps", "shop\n web on-80:1 port=22:80"))
	w.SettleFor(time.Second, false)
	report := w.View().Reports.Ref("shop/web.1.1").Value
	report.Unpublished = state.Reason{ID: "port.taken", Message: "in use"}
	w.Put(state.Set("shop/web.1.1", report))
	w.Now = w.Now.Add(time.Minute)
	w.Settle(false)
	if o := w.OutcomeOf("shop"); o.Kind != state.RolledBack || o.Reason.ID != "port.taken" || answerAt(w, 8080) == "" {
		t.Errorf("the outcome is %+v", o)
	}
}

func TestHungRunDegradesItsSchedule(t *testing.T) {
	for cron, quiet := range map[string]time.Duration{"*_*_*_*_*": 3 * time.Minute, "0_1_*_*_*": 26*time.Hour - time.Minute} {
		w := world.ForPlans(t)
		expect := func(after time.Duration, isMissed bool) {
			t.Helper()
			w.SettleFor(after, false)
			st, _ := status.OfStack(w.View(), "shop")
			if svc := st.Services[0]; (svc.Reason.ID == catalog.JobMissed && st.Health == status.Degraded) != isMissed {
				t.Errorf("%s: it is %s: %v", cron, st.Health, svc.Reason)
			}
		}
		w.Accept(w.ReadRevision("apps", "shop\n dump hangs:1 schedule="+cron))
		expect(quiet, false)
		expect(2*time.Minute, true)
		w.Accept(w.ReadRevision("apps", "shop\n dump hangs:1 job-deadline=1m schedule="+cron)) // as advised
		expect(time.Second, false)
	}
}

// The host sees no socket of a task under gVisor or Kata.
func TestMoveToASandboxIsDeployed(t *testing.T) {
	const sandbox = " runtime=io.containerd.runsc.v1"
	for next, isMistake := range map[string]bool{"on:1" + sandbox: false, "on-81:1" + sandbox: true, "on:1": true} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web on-80:1 port=8080:80")
		w.Accept(w.ReadRevision("apps", "shop\n web "+next+" port=8080:80"))
		w.SettleFor(10*time.Minute, false)
		want := state.Deployed
		if isMistake {
			want = state.RolledBack
		}
		if got := w.OutcomeOf("shop"); got.Kind != want {
			t.Errorf("%s: got %+v, want %s", next, got, want)
		}
	}
}

// One replica crashes while the other one is still being prepared.
func TestFailedRolloutStopsNoServingTask(t *testing.T) {
	const old, bad = "shop\n web on-80:1", " crash:1 replicas=2"
	const room = " reserve=6GiB net=site@site"
	for name, c := range map[string]struct{ before, after, serves string }{
		"service name": {old + room, "shop\n site" + bad + room, "shop/web.1.1"},
		"stack name":   {old + room, "mall\n web" + bad + room + " action=pause", "shop/web.1.1"},
		"update":       {old + " replicas=2", "shop\n web" + bad + " parallelism=2 action=pause", "shop/web.2.2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := world.ForPlans(t)
			w.DeployRevision("apps", c.before+otherStacks)
			w.Put(state.Set("n2", state.Node{Name: "n2", Block: "10.2.0.0/20", CPU: 4e9, Memory: 8 << 30}))
			w.Accept(w.ReadRevision("apps", c.after+otherStacks))
			var late state.Task
			for range 10 {
				w.Propose(w.Decide())
				w.Nodes()
				for id, e := range w.View().Tasks.All() {
					if e.Value.Desired == state.DesiredReady && e.Value.Slot == 2 {
						late = e.Value
						w.Put(state.Set(id, state.Report{Node: late.Node, Phase: state.PhasePulling}))
					}
				}
			}
			if late.ID == "" || w.OutcomeOf(late.Stack).Kind != state.Stalled {
				t.Fatalf("want a stall while a task is being prepared: %s", summary(w))
			}
			w.SettleFor(time.Minute, false)
			kept, _ := w.View().Tasks.Get(c.serves)
			if kept.Value.Desired != state.DesiredRun || w.OutcomeOf(late.Stack).Kind != state.Stalled {
				t.Errorf("the old task is %q, with the outcome %+v", kept.Value.Desired, w.OutcomeOf(late.Stack))
			}
		})
	}
}

func TestRevertOfAnUnfinishedMoveClosesNoPort(t *testing.T) {
	const before = "shop\n a a:1\n web on-80:1 port=8080:80" + otherStacks
	w := world.ForPlans(t)
	w.DeployRevision("apps", before)
	w.Accept(w.ReadRevision("apps", "shop\n a a:1\nmall\n web sick:1 port=8080:80 order=start-first"+otherStacks))
	w.SettleFor(5*time.Second, false)
	if plan := w.Forecast(before); strings.Contains(plan, "closes") || !strings.Contains(plan, "remove") {
		t.Errorf("the plan is\n%s", plan)
	}
}

// The node reports the first port of the old tasks just after the restart has begun.
func TestRestartLearnsOfALatePort(t *testing.T) {
	w, run := world.ThreeNodes(t)
	w.Sockets = map[string]string{"shop/app.1.1": "on", "shop/app.2.2": "on"}
	run("commit c1", "shop\n app on-80:1 replicas=2")
	w.Settle(false)
	run("restart shop/app", "")
	w.Propose(w.Decide())
	w.Sockets = map[string]string{"shop/app.1.3": "on"}
	w.SettleFor(10*time.Second, false)
	if old, _ := w.View().Tasks.Get("shop/app.2.2"); old.Value.Desired != state.DesiredRun {
		t.Errorf("the second replica stopped before the first one listened:\n%s", run("status", ""))
	}
}
