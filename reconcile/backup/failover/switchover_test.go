package failover_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/standby/standbystatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (w *world) setAvailability(node string, a state.Availability) {
	w.put(state.Set(node, state.Node{Name: node, Availability: a}))
	w.after(0)
}

func (w *world) setTaskPhase(id string, phase state.Phase) {
	w.put(state.Set(id, state.Report{Node: w.View().Tasks.Ref(id).Value.Node, Phase: phase}))
	w.after(0)
}

// finish reports that the worker of a standby has completed its phase.
func (w *world) finish(id string) {
	s := w.get(id)
	w.put(volumes.StandbyReports.OnNode(s.Worker()).Set(id, volumes.StandbyReport{
		Phase: s.Phase, Since: s.Since, Done: true, Copy: volumes.StandbyCopy{Taken: w.now.Wall},
	}))
	w.after(0)
}

func (w *world) get(id string) *volumes.Standby {
	e, _ := volumes.Standbys.Get(w.View(), id)
	return &e.Value
}

// expectSwitch checks the phase, and whether a drain leaves the task running.
func (w *world) expectSwitch(id string, phase volumes.StandbyPhase, defersDrain bool) {
	w.t.Helper()
	cover, _ := volumes.StandbyCovers.Get(w.View(), "shop/"+id)
	if s := w.get(id); s.Phase != phase || (cover.Value.SwitchTo != "") != defersDrain {
		w.t.Fatalf("got %+v with %+v, want %s and %t", s, cover.Value, phase, defersDrain)
	}
}

// newDrainedWorld has a running database on n1, which has just been drained.
func newDrainedWorld(t *testing.T) (w *world, id string) {
	w = newRoomyWorld(t)
	id = w.standby().ID
	w.setTaskPhase(oldTask, state.PhaseRunning)
	w.expectSwitch(id, volumes.StandbyCopying, true)
	w.setAvailability("n1", state.Drained)
	w.expectSwitch(id, volumes.StandbyCatchingUp, true)
	return w, id
}

func TestDrainSwitchesOverAndReversesTheCopy(t *testing.T) {
	w, id := newDrainedWorld(t)
	if len(deployment.HoldsOn(w.View(), "shop", "db")) > 0 {
		t.Error("the service stops before the first pass has ended")
	}
	w.finish(id)
	if w.expectSwitch(id, volumes.StandbyPreparing, false); w.get(id).CanTakeLastPass(w.View()) {
		t.Error("the last pass may begin while the task runs")
	}
	w.setTaskPhase(oldTask, state.PhaseGone)
	if w.expectSwitch(id, volumes.StandbyPreparing, false); !w.get(id).CanTakeLastPass(w.View()) {
		t.Error("the last pass may not begin after the task has ended")
	}
	w.after(time.Minute)
	w.finish(id)
	if w.expectSwitch(id, volumes.StandbyInstalling, false); w.get(id).Failover.Loss != 0 || w.View().Volumes.Ref("n2/volume/pg") == nil {
		t.Errorf("got %+v, want the data on n2 without a loss", w.get(id))
	}
	w.finish(id)
	next := w.on("n1")
	if next.Reverses != id || next.From() != "n2" || !next.AwaitsOldData(w.View()) {
		t.Fatalf("the next standby is %+v", next)
	}
	if w.finish(id); w.get(id).ID != "" || next.AwaitsOldData(w.View()) {
		t.Errorf("%+v is left", w.get(id))
	}
	w.reportOn("n1", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}})
	w.after(failover.MaintenanceTime - time.Second)
	if w.expectCopy("n1", catalog.StandbyBlocked); w.on("n3").ID != "" {
		t.Error("a full copy is made during the maintenance")
	}
	if w.after(time.Second); w.on("n3").ID == "" {
		t.Error("the copy stays on a node that is not resumed")
	}
}

func TestFailedLastPassKeepsTheOriginal(t *testing.T) {
	w, id := newDrainedWorld(t)
	w.finish(id)
	w.setTaskPhase(oldTask, state.PhaseGone)
	w.reportOn("n2", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}, Error: "full"})
	w.expectSwitch(id, volumes.StandbyCopying, false)
	w.expectCopy("n2", catalog.StandbyAbandoned)
	w.after(failover.SwitchRetryDelay)
	w.expectSwitch(id, volumes.StandbyCatchingUp, true)
	w.setAvailability("n1", state.Active)
	w.expectSwitch(id, volumes.StandbyCopying, true)
}

func TestSwitchoverWithoutItsLastPassBecomesAFailover(t *testing.T) {
	w, id := newDrainedWorld(t)
	w.finish(id)
	w.setGone(&state.Gone{Since: w.now.Log})
	w.expectSwitch(id, volumes.StandbyCopying, false)
	w.after(failover.RetryDelay)
	w.finish(id)
	w.after(13 * time.Second)
	if s := w.get(id); s.Phase != volumes.StandbyInstalling || s.Failover.Switch || s.Failover.Loss == 0 {
		t.Errorf("got %+v, want a failover with a stated loss", s)
	}
}

func TestSwitchoverWaitsForABackupAndTheDisruptionBudget(t *testing.T) {
	w, id := newDrainedWorld(t)
	spec, _ := w.View().Specs.Get("db")
	spec.Value.Service.Disruption.MinAvailable = 1
	backup := volumes.Operation{
		ID: "backup", Kind: volumes.Backup, Stack: "shop", Phase: volumes.Preparing,
		Parts: []volumes.Part{{Node: "n1", Volumes: w.get(id).Volumes}},
	}
	w.put(state.Set("db", spec.Value), volumes.Operations.Set("backup", backup))
	w.finish(id)
	w.expectSwitch(id, volumes.StandbyCatchingUp, true)
	backup.Phase = volumes.Done
	w.put(volumes.Operations.Set("backup", backup))
	w.after(0)
	w.expectSwitch(id, volumes.StandbyCatchingUp, false)
	w.setTaskPhase(oldTask, state.PhaseGone)
	w.expectSwitch(id, volumes.StandbyPreparing, false)
}

func TestRequestedSwitchoverDoesNotStopAfterAFailedPass(t *testing.T) {
	w := newRoomyWorld(t)
	id := w.standby().ID
	change, _, err := failover.RequestFailover(w.View(), w.now, api.StandbyRef{ID: id, Switch: true}, "admin")
	if err != nil {
		t.Fatal(err)
	}
	w.put(change)
	w.reportOn("n2", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}, Error: "input/output error"})
	if s := w.get(id); s.Phase != volumes.StandbyCopying || !strings.Contains(s.Failure, "input/output") {
		t.Errorf("got %+v", s)
	}
}

func TestLossIsTheSameBeforeAndAfterAFailover(t *testing.T) {
	w := newWorld(t)
	taken := w.now.Wall
	w.report(taken)
	w.setGone(&state.Gone{Since: w.now.Log})
	stated := standbystatus.All(w.View(), w.now)[0].Loss
	w.after(time.Minute) // the leader is late
	w.put(volumes.StandbyReports.OnNode("n2").Set(w.standby().ID, volumes.StandbyReport{
		Phase: volumes.StandbyPreparing, Since: w.standby().Since, Done: true, Copy: volumes.StandbyCopy{Taken: taken}, Age: time.Minute,
	}))
	w.after(0)
	if s := w.standby(); s.Phase != volumes.StandbyInstalling || s.Failover.Loss != stated {
		t.Errorf("%s was stated, but got %+v", stated, s)
	}
}

// runJob records a job on n3 that mounts nothing and has just completed.
func (w *world) runJob(name string) {
	w.after(time.Second)
	id := state.TaskID("shop", name, 1, 1)
	w.put(state.Set(name, state.Spec{Service: manifest.Service{
		Name: name, Replicas: 1, Mode: manifest.ReplicatedJob, Containers: []manifest.Container{{Name: name}},
	}}),
		state.Set("shop/"+name, state.Service{Target: name, Gen: 1}),
		state.Set(id, state.Task{
			ID: id, Stack: "shop", Service: name, Slot: 1, Gen: 1, Node: "n3", Spec: name, Desired: state.DesiredRun,
			Revision: manifest.Revision{Commit: "2f6c0d1b"}, Ended: w.now.Log,
		}), state.Set(id, state.Report{Node: "n3", Phase: state.PhaseComplete}))
}

func TestFailoverNamesTheJobsThatItUndoes(t *testing.T) {
	w := newRoomyWorld(t)
	s := w.standby()
	w.runJob("seed")
	taken := volumes.StandbyCopy{Taken: w.now.Wall.Add(time.Hour), Began: w.now.Log} // wall clocks do not decide which came first
	w.reportOn("n2", volumes.StandbyReport{Copy: taken})
	w.runJob("migrate")
	w.runJob("announce")
	if !failover.LastChange(w.View(), &s).After(taken.Began) {
		t.Error("no pass is due after a job")
	}
	const want = "shop/announce (revision sha1:2f6c0d1b) and of shop/migrate (revision sha1:2f6c0d1b)"
	if got := strings.Join(standbystatus.All(w.View(), w.now)[0].UndoneJobs, " and of "); got != want {
		t.Errorf("the prompt would name %q", got)
	}
	w.setGone(&state.Gone{Since: w.now.Log})
	w.reportOn("n2", volumes.StandbyReport{Copy: taken, Done: true})
	w.after(13 * time.Second)
	if text := failover.DescribeFailover(w.View(), w.get(s.ID)); !strings.HasSuffix(text, want) {
		t.Errorf("the event is %q", text)
	}

	release, _ := w.View().Releases.Get("r")
	release.Value.Services = map[string]string{"db": "db", "seed": "seed", "migrate": "migrate", "announce": "announce"}
	w.put(state.Set("r", release.Value))
	undone := func() (names string) {
		st, _ := status.OfStack(w.View(), "shop")
		for _, svc := range st.Services {
			if svc.Reason.ID == catalog.JobUndone && svc.Health == status.Degraded {
				names += svc.Name + " "
			}
		}
		return names
	}
	if got := undone(); got != "announce migrate " {
		t.Errorf("the status shows %q as undone", got)
	}
	run, _, err := operate.RunJob(w.View(), "shop", "migrate", "request", state.Reason{}, w.now.Log)
	dismiss, _, dismissErr := failover.RequestDismiss(w.View(), "shop/announce")
	if err != nil || dismissErr != nil {
		t.Fatal(err, dismissErr)
	}
	w.put(append(run, dismiss)...)
	if w.after(0); undone() != "" || w.View().Records.Ref(volumes.UndoneJobs.Key("shop/migrate")) != nil {
		t.Errorf("the status still shows %q as undone", undone())
	}
}

func TestDrainWaitsForACopyThatHasToBeMadeAgain(t *testing.T) {
	w, id := newDrainedWorld(t)
	w.reportOn("n2", volumes.StandbyReport{Error: "the copy is damaged"})
	w.expectSwitch(id, volumes.StandbyCopying, true)
	w.reportOn("n2", volumes.StandbyReport{Error: "I/O error", Failures: failover.MaxFailures})
	w.expectSwitch(id, volumes.StandbyCopying, false)
	w.reportOn("n2", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}})
	w.expectSwitch(id, volumes.StandbyCatchingUp, true)
}
