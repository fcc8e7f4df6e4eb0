package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// otherStacks keeps a rename within the prune budget.
const otherStacks = "\nx\n x x:1\ny\n y y:1\nz\n z z:1"

func (w *world) endpoints() []endpoints.Service {
	o := endpoints.Observer{Node: "n1", Reports: map[string]state.Report{}}
	for id, e := range w.view().Reports.All() {
		o.Reports[id] = e.Value
	}
	return endpoints.Services(w.view(), o)
}

// answerAt returns the service that answers every connection to a host port, or "".
func (w *world) answerAt(port uint16) string {
	for _, pub := range endpoints.Publish(w.view(), w.endpoints(), "n1") {
		for _, p := range pub.Ports {
			listening := 0
			for id, e := range w.view().TasksOf(pub.Service) {
				r, _ := w.view().Reports.Get(id)
				addr := endpoints.Task{Task: &e.Value}.Addr(w.view().ServiceSpec(e.Value.Spec).Networks[0].Network)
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

func (w *world) outcomeOf(stack string) state.Outcome {
	return w.view().Stacks.Ref(stack).Value.Outcome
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
			w := newPlanWorld(t)
			w.deployRevision("apps", c.before+otherStacks)
			plan := w.forecast(c.after + otherStacks)
			if strings.Contains(plan, forecast.ReasonDowntime) != c.isDown || strings.Contains(plan, "refuse") {
				t.Errorf("the plan is\n%s", plan)
			}
			w.accept(w.readRevision("apps", c.after+otherStacks))
			began, wasDown := w.now, false
			for range 120 {
				w.now = w.now.Add(time.Second)
				w.propose(w.decide())
				wasDown = wasDown || w.answerAt(8080) == ""
				w.sockets = map[string]string{}
				for id, e := range w.view().Tasks.All() {
					if e.Value.Made.After(began) && w.now.Sub(e.Value.Made) < 20*time.Second {
						w.sockets[id] = "on"
					}
				}
				w.nodes()
				wasDown = wasDown || w.answerAt(8080) == ""
				for _, pub := range endpoints.Publish(w.view(), w.endpoints(), "n1") {
					if len(pub.Displaced) > 0 && strings.Contains(name, "name") {
						t.Fatalf("%s is reported as displaced from its port", state.Keys(pub.Displaced))
					}
				}
			}
			if got := w.answerAt(8080); got != c.serves || wasDown != c.isDown {
				t.Errorf("%q answers; it was down: %t", got, wasDown)
			}
			for _, st := range status.All(w.view()) {
				if !st.Ready || st.Removing {
					t.Errorf("%s is not deployed: %v", st.Name, st.Reasons)
				}
			}
		})
	}
}

func TestFailedRenameLeavesTheOldTask(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n web on-80:1 port=8080:80")
	w.deployRevision("apps", "shop\n site on-80:1 port=8080:81 order=start-first")
	isRolledBack := deployment.WentBack(w.view().Stacks.Ref("shop").Value)
	if got := w.answerAt(8080); got != "shop/web" || w.view().Tasks.Ref("shop/web.1.1") == nil || !isRolledBack {
		t.Errorf("%q answers, with the outcome %+v", got, w.outcomeOf("shop"))
	}
}

func TestFailedSwapRestoresBothPorts(t *testing.T) {
	for _, web := range []string{"crash:1 port=8081:80", "crash:1 port=8081:80 order=start-first"} {
		w := newPlanWorld(t)
		w.deployRevision("apps", "shop\n web on-80:1 port=8080:80\n api on-90:1 port=8081:90")
		w.accept(w.readRevision("apps", "shop\n api on-90:1 port=8080:90\n web "+web))
		w.settleFor(time.Minute, false)
		if got := w.answerAt(8080) + " " + w.answerAt(8081); got != "shop/web shop/api" {
			t.Errorf("%s: %q answer, with the outcome %+v", web, got, w.outcomeOf("shop"))
		}
	}
}

func TestFailedRecipientReturnsThePort(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n blue on-80:1 port=8080:80\n green on-80:1")
	w.accept(w.readRevision("apps", "shop\n blue on-80:1\n green crash:1 port=8080:80 order=start-first"))
	w.settleFor(time.Minute, false)
	if got := w.answerAt(8080); got != "shop/blue" {
		t.Errorf("%q answers, with the outcome %+v", got, w.outcomeOf("shop"))
	}
}

// A host port that never worked in a service gives no baseline to roll back to.
func TestSwapToAClosedPortStalls(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n web on-80:1 port=8080:80\n api on-90:1 port=8081:90")
	w.deployRevision("apps", "shop\n web on-80:1 port=8081:81\n api on-90:1 port=8080:90")
	if o := w.outcomeOf("shop"); o.Kind != state.Stalled || o.Reason.ID != catalog.PortClosed {
		t.Errorf("the outcome is %+v", o)
	}
}

func TestRenamedStackMakesRoom(t *testing.T) {
	const web = "\n web on-80:1 port=8080:80 order=start-first reserve=6GiB net=site@site"
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop"+web+otherStacks)
	w.accept(w.readRevision("apps", "mall"+web+otherStacks))
	w.settleFor(time.Minute, false)
	if got := w.answerAt(8080); got != "mall/web" {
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
		w := newPlanWorld(t)
		w.deployRevision("apps", fmt.Sprintf(stack, "env.PORT=8000", "env.TO=app:8000"))
		got := w.forecast(fmt.Sprintf(stack, c[0], c[1]))
		if !strings.Contains(got, c[2]) || strings.Contains(got, forecast.ReasonDowntime) != (c[2] != "") {
			t.Errorf("%v: %s", c, got)
		}
	}
}

func TestOldTaskServesUntilTheNewOneListens(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n app on-80:1")
	w.accept(w.readRevision("apps", "shop\n app on:2 order=start-first"))
	for _, want := range []string{"shop/app.1.1", "shop/app.1.2"} { // the wait has a limit
		w.settleFor(30*time.Second, false)
		if got := endpoints.Resolve(w.endpoints()[0].Tasks); len(got) != 1 || got[0].ID != want {
			t.Errorf("%d tasks get traffic, want only %s", len(got), want)
		}
	}
}

// reportFor has a node repeat a report every minute while the leader decides.
func (w *world) reportFor(span time.Duration, task string, r state.Report) {
	r.Node = "n1"
	for end := w.now.Add(span); w.now.Before(end); w.now = w.now.Add(time.Minute) {
		r.Reason.Message = w.now.String()
		w.put(state.Set(task, r))
		for range 3 {
			w.propose(w.decide())
		}
	}
}

func TestUpdateWaitsForItsImage(t *testing.T) {
	for _, words := range []string{"", "order=start-first", "blue-green=1s,1s"} {
		for id, want := range map[string]state.OutcomeKind{"image.pulling": "", "image.registry": state.Stalled} {
			w := newPlanWorld(t)
			w.deployRevision("apps", "shop rollback=stack\n web on-80:1 port=8080:80")
			w.accept(w.readRevision("apps", "shop rollback=stack\n web on-80:2 port=8080:80 "+words))
			w.propose(w.decide())
			w.reportFor(90*time.Minute, "shop/web.1.2", state.Report{Phase: state.PhasePulling, Reason: state.Reason{ID: id}})
			if o := w.outcomeOf("shop"); o.Kind != want || w.answerAt(8080) == "" {
				t.Errorf("%s, %s: while it waits: %+v", words, id, o)
			}
			w.reportFor(4*time.Minute, "shop/web.1.2", state.Report{Phase: state.PhasePulling}) // it has its whole deadline
			w.settle(false)
			if o := w.outcomeOf("shop"); o.Kind != state.Deployed {
				t.Errorf("%s, %s: afterwards: %+v", words, id, o)
			}
		}
	}
}

func TestUnpublishedPortFailsAnUpdate(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n web on-80:1 port=8080:80")
	w.accept(w.readRevision("apps", "shop\n web on-80:1 port=22:80"))
	w.settleFor(time.Second, false)
	report := w.view().Reports.Ref("shop/web.1.1").Value
	report.Unpublished = state.Reason{ID: "port.taken", Message: "in use"}
	w.put(state.Set("shop/web.1.1", report))
	w.now = w.now.Add(time.Minute)
	w.settle(false)
	if o := w.outcomeOf("shop"); o.Kind != state.RolledBack || o.Reason.ID != "port.taken" || w.answerAt(8080) == "" {
		t.Errorf("the outcome is %+v", o)
	}
}

func TestHungRunDegradesItsSchedule(t *testing.T) {
	for cron, quiet := range map[string]time.Duration{"*_*_*_*_*": 3 * time.Minute, "0_1_*_*_*": 26*time.Hour - time.Minute} {
		w := newPlanWorld(t)
		expect := func(after time.Duration, isMissed bool) {
			t.Helper()
			w.settleFor(after, false)
			st, _ := status.OfStack(w.view(), "shop")
			if svc := st.Services[0]; (svc.Reason.ID == catalog.JobMissed && st.Health == status.Degraded) != isMissed {
				t.Errorf("%s: it is %s: %v", cron, st.Health, svc.Reason)
			}
		}
		w.accept(w.readRevision("apps", "shop\n dump hangs:1 schedule="+cron))
		expect(quiet, false)
		expect(2*time.Minute, true)
		w.accept(w.readRevision("apps", "shop\n dump hangs:1 job-deadline=1m schedule="+cron)) // as advised
		expect(time.Second, false)
	}
}

// The host sees no socket of a task under gVisor or Kata.
func TestMoveToASandboxIsDeployed(t *testing.T) {
	const sandbox = " runtime=io.containerd.runsc.v1"
	for next, isMistake := range map[string]bool{"on:1" + sandbox: false, "on-81:1" + sandbox: true, "on:1": true} {
		w := newPlanWorld(t)
		w.deployRevision("apps", "shop\n web on-80:1 port=8080:80")
		w.accept(w.readRevision("apps", "shop\n web "+next+" port=8080:80"))
		w.settleFor(10*time.Minute, false)
		want := state.Deployed
		if isMistake {
			want = state.RolledBack
		}
		if got := w.outcomeOf("shop"); got.Kind != want {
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
			w := newPlanWorld(t)
			w.deployRevision("apps", c.before+otherStacks)
			w.put(state.Set("n2", state.Node{Name: "n2", Block: "10.2.0.0/20", CPU: 4e9, Memory: 8 << 30}))
			w.accept(w.readRevision("apps", c.after+otherStacks))
			var late state.Task
			for range 10 {
				w.propose(w.decide())
				w.nodes()
				for id, e := range w.view().Tasks.All() {
					if e.Value.Desired == state.DesiredReady && e.Value.Slot == 2 {
						late = e.Value
						w.put(state.Set(id, state.Report{Node: late.Node, Phase: state.PhasePulling}))
					}
				}
			}
			if late.ID == "" || w.outcomeOf(late.Stack).Kind != state.Stalled {
				t.Fatalf("want a stall while a task is being prepared: %s", w.summary())
			}
			w.settleFor(time.Minute, false)
			kept, _ := w.view().Tasks.Get(c.serves)
			if kept.Value.Desired != state.DesiredRun || w.outcomeOf(late.Stack).Kind != state.Stalled {
				t.Errorf("the old task is %q, with the outcome %+v", kept.Value.Desired, w.outcomeOf(late.Stack))
			}
		})
	}
}

func TestRevertOfAnUnfinishedMoveClosesNoPort(t *testing.T) {
	const before = "shop\n a a:1\n web on-80:1 port=8080:80" + otherStacks
	w := newPlanWorld(t)
	w.deployRevision("apps", before)
	w.accept(w.readRevision("apps", "shop\n a a:1\nmall\n web sick:1 port=8080:80 order=start-first"+otherStacks))
	w.settleFor(5*time.Second, false)
	if plan := w.forecast(before); strings.Contains(plan, "closes") || !strings.Contains(plan, "remove") {
		t.Errorf("the plan is\n%s", plan)
	}
}

// The node reports the first port of the old tasks just after the restart has begun.
func TestRestartLearnsOfALatePort(t *testing.T) {
	w, run := threeNodes(t)
	w.sockets = map[string]string{"shop/app.1.1": "on", "shop/app.2.2": "on"}
	run("commit c1", "shop\n app on-80:1 replicas=2")
	w.settle(false)
	run("restart shop/app", "")
	w.propose(w.decide())
	w.sockets = map[string]string{"shop/app.1.3": "on"}
	w.settleFor(10*time.Second, false)
	if old, _ := w.view().Tasks.Get("shop/app.2.2"); old.Value.Desired != state.DesiredRun {
		t.Errorf("the second replica stopped before the first one listened:\n%s", run("status", ""))
	}
}
