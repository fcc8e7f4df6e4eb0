package accept_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestWhichTasksRunTheirSteps(t *testing.T) {
	w := newSourceWorld(t)
	w.Put(state.Set("n1", state.Node{Name: "n1", Block: "10.1.0.0/20", Platform: "linux/amd64", Format: state.Format}))
	push := func(commit, step, more string) {
		pushFiles(w, commit, shopWith("restart: always, pre_start: [{environment: {STEP: '"+step+"'}}], "+more))
	}
	edit := func(change func(*state.Service)) {
		svc := w.View().Services.Ref("shop/web").Value
		change(&svc)
		rollout.Restart(&svc, w.Time().Log)
		w.Put(state.Set("shop/web", svc))
	}
	last := ""
	expect := func(after, step string, runs bool) {
		t.Helper()
		w.SettleFor(20*time.Minute, false)
		var tasks []state.Task
		for _, e := range w.View().TasksOf("shop/web") {
			tasks = append(tasks, e.Value)
		}
		if len(tasks) != 1 || tasks[0].ID == last || tasks[0].Desired != state.DesiredRun {
			t.Fatalf("after %s, there is not one new task: %+v", after, tasks)
		}
		last = tasks[0].ID
		if got := w.View().ServiceSpec(tasks[0].Spec).Containers[1].Env["STEP"]; got != step || tasks[0].SkipsPreStart == runs {
			t.Errorf("after %s, the task has step %s, and skips it: %t", after, got, tasks[0].SkipsPreStart)
		}
	}
	push("c1", "1", "scale: 0")
	w.SettleFor(time.Minute, false)
	push("c2", "1", "")
	expect("scaling from zero", "1", true)
	edit(func(*state.Service) {})
	expect("a restart", "1", false)
	push("c3", "2", "")
	expect("an update", "2", true)
	push("c4", "fails", "")
	expect("a rollback", "2", false)
	push("c5", "3", "")
	expect("a fix", "3", true)
	edit(func(svc *state.Service) { svc.PreStarted, svc.Fresh = "", svc.Restart+1 })
	expect("a fresh restart", "3", true)
	push("c6", "hangs", "")
	expect("the deadline of a running step", "hangs", true)
	if svc := w.View().Services.Ref("shop/web").Value; svc.Reason.ID != catalog.RolloutMigrating {
		t.Errorf("the rollout has not stalled: %+v", svc.Reason)
	}
}
