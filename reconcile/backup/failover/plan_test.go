package failover_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/standby/standbystatus"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const oldTask = "shop/db.1.1"

// world is a database on n1 with an automatic standby. Only the planner and the test change it.
type world struct {
	*state.State
	t   *testing.T
	now plan.Now
}

func newWorld(t *testing.T) *world {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	w := &world{State: statetest.New(), t: t, now: plan.Now{Log: start, Wall: start}}
	db := manifest.Service{
		Name: "db", Replicas: 1, Exclusive: true,
		Standby:    &manifest.Standby{MaxAge: manifest.Duration(time.Minute), Automatic: true},
		Containers: []manifest.Container{{Name: "db", Mounts: []manifest.Mount{{Kind: manifest.MountVolume, Source: "pg"}}}},
	}
	unleased := db
	unleased.Exclusive, unleased.Standby = false, nil
	w.put(state.Set("n1", state.Node{Name: "n1"}), state.Set("n2", state.Node{Name: "n2"}),
		state.Set("db", state.Spec{Service: db}), state.Set("unleased", state.Spec{Service: unleased}),
		state.Set("r", state.Release{
			Stack: manifest.Stack{Name: "shop", HasStandby: true}, Services: map[string]string{"db": "db"},
		}),
		state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{Release: "r"}}),
		state.Set("n1/volume/pg", state.Volume{Name: "pg", Kind: manifest.MountVolume, Stack: "shop", Node: "n1"}),
		task("shop", "db"))
	w.after(0)
	return w
}

func task(stack, spec string) state.Change {
	id := state.TaskID(stack, "db", 1, 1)
	return state.Set(id, state.Task{
		ID: id, Stack: stack, Service: "db", Slot: 1, Gen: 1, Node: "n1", Spec: spec, Desired: state.DesiredRun,
	})
}

func (w *world) put(changes ...state.Change) {
	w.t.Helper()
	data, err := state.Encode(state.Command{At: w.now.Log, Items: []state.Item{changes}})
	if err != nil {
		w.t.Fatal(err)
	}
	if res, err := w.Apply(w.View().Index+1, 1, data); err != nil || len(res.Refused) > 0 {
		w.t.Fatal(res, err)
	}
}

// after lets time pass and runs the planner until it rests.
func (w *world) after(d time.Duration) {
	w.now.Log, w.now.Wall = w.now.Log.Add(d), w.now.Wall.Add(d)
	for {
		items, _ := failover.Step(w.View(), w.now, []string{"shop"})
		if len(items) == 0 {
			return
		}
		for _, item := range items {
			w.put(item...)
		}
	}
}

func (w *world) standby() (s volumes.Standby) {
	for _, e := range volumes.Standbys.All(w.View()) {
		s = e.Value
	}
	return s
}

func (w *world) report(taken time.Time) {
	s := w.standby()
	w.put(volumes.StandbyReports.OnNode("n2").Set(s.ID, volumes.StandbyReport{
		Phase: s.Phase, Since: s.Since, Done: s.Phase != volumes.StandbyCopying, Copy: volumes.StandbyCopy{Taken: taken},
	}))
	w.after(0)
}

func (w *world) setGone(gone *state.Gone) {
	w.put(state.Set("n1", state.Node{Name: "n1", Gone: gone}))
	w.after(0)
}

func (w *world) expect(phase volumes.StandbyPhase, reason string) {
	w.t.Helper()
	var ids []string
	for _, n := range standbystatus.Notices(w.View(), w.now) {
		ids = append(ids, n.ID)
	}
	if s := w.standby(); s.Phase != phase || strings.Join(ids, " ") != reason {
		w.t.Fatalf("got %s with %v, want %s with %q", s.Phase, standbystatus.Notices(w.View(), w.now), phase, reason)
	}
}

func TestFailoverWaitsForTheLeaseAndEndsItForGood(t *testing.T) {
	w := newWorld(t)
	w.expect(volumes.StandbyCopying, catalog.StandbyMissing)
	taken := w.now.Wall
	w.report(taken)
	w.expect(volumes.StandbyCopying, "")
	w.setGone(&state.Gone{Since: w.now.Log})
	w.report(taken)
	w.after(12 * time.Second)
	w.expect(volumes.StandbyPreparing, catalog.StandbyFailingOver)
	w.after(time.Second)
	w.expect(volumes.StandbyInstalling, catalog.StandbyFailingOver)
	if loss := w.standby().Failover.Loss.Std(); loss != 13*time.Second {
		t.Errorf("the stated loss is %s, want 13s", loss)
	}
	w.put(state.Set(oldTask, state.Report{Node: "n1", Phase: state.PhaseRunning}))
	if w.setGone(nil); lease.Leasable(w.View(), "n1", oldTask) {
		t.Error("the old task gets a lease when its node returns")
	}
}

func TestStaleCopyNeedsAnOperator(t *testing.T) {
	w := newWorld(t)
	w.report(w.now.Wall.Add(time.Hour)) // a clock that is ahead does not make a copy younger
	w.after(2 * time.Minute)
	w.expect(volumes.StandbyCopying, catalog.StandbyStale)
	w.setGone(&state.Gone{Since: w.now.Log})
	w.after(time.Minute)
	w.expect(volumes.StandbyCopying, catalog.StandbyAvailable)
	if _, _, err := failover.RequestFailover(w.View(), w.now, api.StandbyRef{ID: w.standby().ID}, "admin"); err != nil {
		t.Error(err)
	}
}

func TestUserWithoutALeaseBlocksAFailover(t *testing.T) {
	w := newWorld(t)
	w.report(w.now.Wall)
	w.put(task("other", "unleased"))
	w.setGone(&state.Gone{Since: w.now.Log})
	w.after(20 * time.Second)
	w.expect(volumes.StandbyCopying, catalog.StandbyBlocked)
	_, _, err := failover.RequestFailover(w.View(), w.now, api.StandbyRef{ID: w.standby().ID}, "admin")
	if api.KindOf(err) != api.Conflict {
		t.Errorf("got %v, want a conflict", err)
	}
}

func TestCopyOfALostNodeOutlivesItsStack(t *testing.T) {
	w := newWorld(t)
	w.report(w.now.Wall)
	w.put(state.Set("shop", state.Stack{Name: "shop", Removing: true}))
	w.setGone(&state.Gone{Since: w.now.Log})
	w.expect(volumes.StandbyCopying, catalog.StandbyAvailable)
	w.setGone(nil)
	w.after(time.Second)
	w.reportOn("n2", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall, Began: w.now.Log}}) // a pass has found the original
	w.expect(volumes.StandbyDropping, "")
	if w.report(time.Time{}); w.View().Records.Len() > 0 {
		t.Error("records are left")
	}
}

func TestCopyIsDroppedOnlyAfterAPassHasFoundTheOriginal(t *testing.T) {
	w := newRoomyWorld(t)
	w.put(state.Set("shop", state.Stack{Name: "shop", Removing: true}))
	w.after(time.Second)
	w.after(time.Minute) // n1 is off, but not declared gone
	if s := w.standby(); s.Phase != volumes.StandbyCopying || failover.LastChange(w.View(), &s).IsZero() {
		t.Fatalf("got %+v, want a copy that asks for a pass", s)
	}
	w.setGone(&state.Gone{Since: w.now.Log})
	w.after(2 * failover.ConfirmTimeout)
	w.setGone(nil)
	w.after(time.Second)
	if s := w.standby(); s.Phase != volumes.StandbyCopying {
		t.Fatalf("the copy is %s before n1 has shown its data", s.Phase)
	}
	if w.reportOn("n2", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall, Began: w.now.Log}}); w.standby().Phase != volumes.StandbyDropping {
		t.Errorf("the copy is %s after a pass", w.standby().Phase)
	}
}

func TestUnwantedStandbyWithoutACopyIsDropped(t *testing.T) {
	w := newWorld(t)
	w.put(state.Set("shop", state.Stack{Name: "shop", Removing: true}))
	w.setGone(&state.Gone{Since: w.now.Log})
	w.expect(volumes.StandbyDropping, "")
}

// restore records a finished restore of the database.
func (w *world) restore(failure string) {
	w.after(time.Second)
	w.put(volumes.Operations.Set("restore", volumes.Operation{
		ID: "restore", Kind: volumes.Restore, Stack: "shop", Phase: volumes.Done, HeldAt: w.now.Log, Error: failure,
		Parts: []volumes.Part{{Node: "n1", Volumes: w.standby().Volumes}},
	}))
}

func TestFailoverDoesNotUndoARestoreUnasked(t *testing.T) {
	w := newWorld(t)
	taken := w.now.Wall.Add(time.Hour) // wall clocks do not decide which came first
	w.report(taken)
	w.restore("")
	if st := standbystatus.All(w.View(), w.now)[0]; st.State != api.StandbyStale || !st.BeforeRestore {
		t.Errorf("got %+v, want a stale copy from before the restore", st)
	}
	w.setGone(&state.Gone{Since: w.now.Log})
	op, _ := volumes.Operations.Get(w.View(), "restore")
	w.put(volumes.Operations.Delete("restore", op.Version))
	w.after(20 * time.Second)
	w.expect(volumes.StandbyCopying, catalog.StandbyStale)

	ref := api.StandbyRef{ID: w.standby().ID}
	if _, _, err := failover.RequestFailover(w.View(), w.now, ref, "admin"); api.KindOf(err) != api.Conflict {
		t.Fatalf("got %v, want a conflict", err)
	}
	ref.UndoRestore = true
	change, _, err := failover.RequestFailover(w.View(), w.now, ref, "admin")
	if err != nil {
		t.Fatal(err)
	}
	w.put(change)
	w.report(taken)
	w.expect(volumes.StandbyInstalling, catalog.StandbyFailingOver)
	if text := failover.DescribeFailover(w.View(), new(w.standby())); !strings.Contains(text, "undid a restore") {
		t.Errorf("%q does not mention the restore", text)
	}
}

func TestPassAfterARestoreIsCurrent(t *testing.T) {
	w := newWorld(t)
	w.report(w.now.Wall)
	w.restore("the snapshot is damaged")
	w.expect(volumes.StandbyCopying, "")
	w.restore("")
	w.expect(volumes.StandbyCopying, catalog.StandbyStale)
	s := w.standby()
	w.put(volumes.StandbyReports.OnNode("n2").Set(s.ID, volumes.StandbyReport{
		Phase: s.Phase, Since: s.Since, Copy: volumes.StandbyCopy{Taken: w.now.Wall, Restored: s.LastRestore(w.View())},
	}))
	w.expect(volumes.StandbyCopying, "")
	w.setGone(&state.Gone{Since: w.now.Log})
	w.expect(volumes.StandbyPreparing, catalog.StandbyFailingOver)
}

func TestUnreadableStandbyIsNotReplaced(t *testing.T) {
	w := newWorld(t)
	for id := range volumes.Standbys.All(w.View()) {
		w.put(state.Set(volumes.Standbys.Key(id), state.Record{Data: []byte(`{"phase":7}`)}))
	}
	if items, _ := failover.Step(w.View(), w.now, []string{"shop"}); !volumes.Standbys.HasUnreadable(w.View()) || len(items) > 0 {
		t.Errorf("the planner wants %s", manifest.Canonical(items))
	}
}

func TestRestoreOnALostNodeDoesNotBlockAFailover(t *testing.T) {
	w := newWorld(t)
	taken := w.now.Wall
	w.report(taken)
	restore := volumes.Operation{
		ID: "restore", Kind: volumes.Restore, Stack: "shop", Phase: volumes.Aborting, Error: "n1 is unreachable",
		Parts: []volumes.Part{{Node: "n1", Volumes: w.standby().Volumes}},
	}
	w.put(volumes.Operations.Set("restore", restore))
	w.expect(volumes.StandbyCopying, catalog.StandbyBlocked)
	w.setGone(&state.Gone{Since: w.now.Log})
	w.report(taken)
	w.after(13 * time.Second)
	w.expect(volumes.StandbyInstalling, catalog.StandbyFailingOver)

	restore.Phase = volumes.Cleaning
	w.put(volumes.Operations.Set("restore", restore), state.Set(oldTask, state.Report{Phase: state.PhaseGone}))
	s := w.standby()
	if s.CanRetire(w.View()) {
		t.Error("n1 may set the half-restored data aside")
	}
	w.put(volumes.OperationReports.OnNode("n1").Set("restore", volumes.OperationReport{Phase: volumes.Cleaning, Done: true}))
	if !s.CanRetire(w.View()) {
		t.Error("n1 may not set its data aside after the restore was undone")
	}
}

func TestCopyOfMissingDataIsKeptAndNotGivenUpUnasked(t *testing.T) {
	w := newWorld(t)
	w.report(w.now.Wall)
	s, forget := w.standby(), api.Operation{Kind: api.OpVolumeForget, Volume: "n1/volume/pg"}
	if err := standbystatus.GuardLastCopy(w.View(), forget); err != nil {
		t.Errorf("with the original in place: %v", err)
	}
	w.put(identity.Put(s.Volumes[0], 0, identity.Identity{ID: "a", Problem: "it does not exist"}),
		state.Set("n2", state.Node{Name: "n2", Availability: state.Drained}), state.Set("n3", state.Node{Name: "n3"}))
	w.after(time.Second)
	w.expect(volumes.StandbyCopying, catalog.StandbyBlocked)
	w.put(state.Set("n2", state.Node{Name: "n2"}))
	w.after(time.Second)
	w.expect(volumes.StandbyCopying, catalog.StandbyAvailable)
	if err := standbystatus.GuardLastCopy(w.View(), forget); api.KindOf(err) != api.Conflict {
		t.Errorf("got %v, want a conflict", err)
	}
	forget.DropCopy = s.ID
	if err := standbystatus.GuardLastCopy(w.View(), forget); err != nil {
		t.Errorf("with the copy named: %v", err)
	}
}

func TestCopyOfALostNodeOutlivesOneForgottenVolume(t *testing.T) {
	w := newWorld(t)
	spec, _ := w.View().Specs.Get("db")
	db := spec.Value.Service
	db.Containers = []manifest.Container{{Name: "db", Mounts: []manifest.Mount{
		{Kind: manifest.MountVolume, Source: "pg"}, {Kind: manifest.MountVolume, Source: "wal"},
	}}}
	w.put(state.Set("db", state.Spec{Service: db}),
		state.Set("n1/volume/wal", state.Volume{Name: "wal", Kind: manifest.MountVolume, Stack: "shop", Node: "n1"}))
	added := w.View().Index
	w.after(0)
	for id, e := range volumes.Standbys.All(w.View()) { // the copy of one volume
		if e.Value.Phase == volumes.StandbyDropping {
			w.put(volumes.Standbys.Delete(id, e.Version))
		}
	}
	w.report(w.now.Wall)
	w.after(2 * time.Minute)
	w.setGone(&state.Gone{Since: w.now.Log})
	if err := standbystatus.GuardLastCopy(w.View(), api.Operation{Volume: "n1/volume/wal"}); api.KindOf(err) != api.Conflict {
		t.Errorf("got %v, want a conflict", err)
	}
	w.put(state.Delete[state.Volume]("n1/volume/wal", added))
	w.after(time.Second)
	w.expect(volumes.StandbyCopying, catalog.StandbyBlocked)
	if n := standbystatus.Notices(w.View(), w.now)[0]; !strings.Contains(n.Action, "volume forget n1/volume/pg") {
		t.Errorf("%+v does not say how to get a new standby", n)
	}
}

// on returns the active standby whose copy is on a node. Its ID is empty if there is none.
func (w *world) on(node string) volumes.Standby {
	for _, e := range volumes.Standbys.All(w.View()) {
		if e.Value.To == node && e.Value.IsActive() {
			return e.Value
		}
	}
	return volumes.Standby{}
}

func (w *world) reportOn(node string, r volumes.StandbyReport) {
	w.t.Helper()
	s := w.on(node)
	if s.ID == "" {
		w.t.Fatalf("there is no standby on %s", node)
	}
	r.Phase, r.Since = s.Phase, s.Since
	w.put(volumes.StandbyReports.OnNode(node).Set(s.ID, r))
	w.after(0)
}

// expectCopy checks that users see one standby, on a node, and its notice.
func (w *world) expectCopy(node, reason string) {
	w.t.Helper()
	all, notice := standbystatus.All(w.View(), w.now), append(standbystatus.Notices(w.View(), w.now), api.Notice{})[0]
	if len(all) != 1 || all[0].To != node || all[0].Taken.IsZero() || notice.ID != reason {
		w.t.Fatalf("got %+v and %v, want a copy on %s and %q", all, notice, node, reason)
	}
}

// newRoomyWorld has a complete copy on n2, and the spare nodes n3 and n4.
func newRoomyWorld(t *testing.T) *world {
	w := newWorld(t)
	w.report(w.now.Wall)
	w.put(state.Set("n3", state.Node{Name: "n3"}), state.Set("n4", state.Node{Name: "n4"}))
	return w
}

func TestCopyMovesToANodeWithRoomBeforeTheOldOneIsDropped(t *testing.T) {
	w := newRoomyWorld(t)
	old := volumes.StandbyCopy{Taken: w.now.Wall}
	w.reportOn("n2", volumes.StandbyReport{Copy: old, Error: "full", Failures: failover.MaxFailures - 1, NoSpace: true})
	w.expectCopy("n2", "")
	w.reportOn("n2", volumes.StandbyReport{Copy: old, Error: "maxPause", Failures: failover.MaxFailures})
	if w.expectCopy("n2", catalog.StandbyFailing); w.on("n3").ID != "" {
		t.Error("the copy moves although its node has room")
	}
	w.reportOn("n2", volumes.StandbyReport{Copy: old, Error: "full", Failures: failover.MaxFailures, NoSpace: true})
	for _, node := range []string{"n3", "n4", "n4"} { // the last node keeps trying
		w.reportOn(node, volumes.StandbyReport{Error: "full", Failures: failover.MaxFailures, NoSpace: true})
		w.expectCopy("n2", catalog.StandbyFailing)
	}
	w.reportOn("n4", volumes.StandbyReport{Copy: old})
	w.expectCopy("n4", "")
}

func TestDrainedCopyStaysUntilItsSuccessorIsComplete(t *testing.T) {
	w := newRoomyWorld(t)
	w.put(state.Set("n2", state.Node{Name: "n2", Availability: state.Drained}))
	w.after(0)
	w.expectCopy("n2", catalog.StandbyBlocked)
	w.reportOn("n3", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}})
	w.expectCopy("n3", "")
}

func TestFailoverDuringARelocationUsesTheOldCopy(t *testing.T) {
	w := newRoomyWorld(t)
	old := volumes.StandbyCopy{Taken: w.now.Wall}
	w.reportOn("n2", volumes.StandbyReport{Copy: old, Error: "full", Failures: failover.MaxFailures, NoSpace: true})
	next := w.on("n3").ID
	w.setGone(&state.Gone{Since: w.now.Log})
	w.reportOn("n2", volumes.StandbyReport{Copy: old, Done: true})
	w.after(13 * time.Second)
	e, _ := volumes.Standbys.Get(w.View(), next)
	if w.View().Volumes.Ref("n2/volume/pg") == nil || e.Value.Phase != volumes.StandbyDropping {
		t.Errorf("the successor is %s, and the standbys are %+v", e.Value.Phase, standbystatus.All(w.View(), w.now))
	}
}

func TestCompleteSuccessorTakesOverWhenTheOriginalIsLost(t *testing.T) {
	w := newRoomyWorld(t)
	w.put(state.Set("n2", state.Node{Name: "n2", Availability: state.Drained}))
	w.after(0)
	w.setGone(&state.Gone{Since: w.now.Log})
	w.reportOn("n3", volumes.StandbyReport{Copy: volumes.StandbyCopy{Taken: w.now.Wall}})
	if s := w.on("n3"); s.Phase != volumes.StandbyPreparing {
		t.Errorf("the successor is %s, and the standbys are %+v", s.Phase, standbystatus.All(w.View(), w.now))
	}
}

func TestStandbyWarnsWithFewerThanThreeServers(t *testing.T) {
	w := newWorld(t)
	for _, role := range []state.Role{state.RoleWorker, state.RoleServer} {
		w.put(state.Set("n3", state.Node{Name: "n3", Role: role}))
		isFew, notices := standbystatus.All(w.View(), w.now)[0].FewServers, standbystatus.ServerNotices(w.View())
		if want := role == state.RoleWorker; isFew != want || (len(notices) == 1) != want {
			t.Errorf("with a %s as the third node, got %t and %v", role, isFew, notices)
		}
	}
}

func TestLastCopyOutlivesAPruneButNotARemoval(t *testing.T) {
	for why, want := range map[string]volumes.StandbyPhase{catalog.ReasonPrune: volumes.StandbyCopying, failover.ReasonByOperator: volumes.StandbyDropping} {
		w := newWorld(t)
		w.report(w.now.Wall)
		vol := w.standby().Volumes[0]
		vol.Removing = &state.Reason{ID: why}
		w.put(state.Set(volumes.Key(vol), vol))
		if w.setGone(&state.Gone{Since: w.now.Log}); w.standby().Phase != want {
			t.Errorf("%s: the standby is %s, want %s", why, w.standby().Phase, want)
		}
	}
}

func TestOnlyALostNodeIsSaidToReturn(t *testing.T) {
	for _, gone := range []*state.Gone{nil, {}} {
		w := newWorld(t)
		s := w.standby()
		s.Phase = volumes.StandbyRetiring
		w.put(state.Set("n1", state.Node{Name: "n1", Gone: gone}))
		got := standbystatus.NoticeOf(w.View(), &s, w.now)
		if got.ID != catalog.StandbyFailedOver || strings.Contains(got.Message, "when it returns") != (gone != nil) {
			t.Errorf("gone %v: got %v", gone, got)
		}
	}
}
