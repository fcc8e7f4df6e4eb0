package workflow_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const appWithDatabase = "shop\n  app app:TAG after=db\n  db postgres:15 volume=rows"

// newSnapshotWorld returns a world with checkpoints, whose database also gets a snapshot before each update.
func newSnapshotWorld(t *testing.T, consistency manifest.Consistency, text string) *world {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: consistency}, text)
	w.setNode(2, state.Paused)
	w.checkpoints = true
	return w
}

func TestRetentionKeepsTheDataFromBeforeTheFirstFailure(t *testing.T) {
	for _, consistency := range []manifest.Consistency{manifest.ConsistencyLive, manifest.ConsistencyStopped} {
		w := newSnapshotWorld(t, consistency, withTag(appWithDatabase, "1"))
		w.crashingImage = "app:1"
		for i := range 4 {
			w.push(fmt.Sprint("b", i), strings.Replace(appWithDatabase, "app:TAG", fmt.Sprintf("app%d:crash", i), 1))
			w.run(time.Hour)
		}
		v := w.view()
		all := state.CopiesOf(v, "shop")
		first := all[len(all)-1]
		if len(all) != 4 || checkpoint.SupersededCheckpoints(all)[first.ID] || checkpoint.IsSpareCheckpoint(v, &first) {
			t.Errorf("%s: the first of these checkpoints may be deleted: %+v", consistency, all)
		}
		if snapshot := volumes.SortedOperations(v, volumes.RollbackPoints, "")[0].Value.Parts[0].Snapshot.ID; !slices.Contains(workflow.NeededSnapshots(v), snapshot) {
			t.Errorf("%s: the first snapshot may be deleted", consistency)
		}
		if _, plan, err := volumestatus.PlanRollback(v, "shop", ""); err != nil || plan.Backup != first.ID {
			t.Errorf("%s: the command uses %+v (%v), want %s", consistency, plan, err, first.ID)
		}
	}
}

// The database gets no checkpoint for its major upgrade, but has one from the earlier update of its client.
func TestStatusNamesTheSnapshotThatTheCommandUses(t *testing.T) {
	w := newSnapshotWorld(t, manifest.ConsistencyLive, withTag(appWithDatabase, "1"))
	w.push("b", withTag(appWithDatabase, "2"))
	w.run(72 * time.Hour)
	w.checkpoints = false
	w.push("c", strings.Replace(withTag(appWithDatabase, "2"), ":15", ":crash", 1))
	update := w.shopStatus().Updates[0]
	_, plan, err := volumestatus.PlanRollback(w.view(), "shop", update.Back)
	if err != nil || !plan.Time.Equal(update.Checkpoint) || w.now.Wall.Sub(plan.Time) > time.Hour {
		t.Errorf("the status has %+v, and the command does %+v (%v)", update, plan, err)
	}
}

func TestPromptSaysWhatLosesNothing(t *testing.T) {
	for _, test := range []struct{ tag, crashing, want string }{
		{"2", "", "shop is up, and may be accepting writes; `gitopsctl rollback shop a0000000` keeps all of them"},
		{"crash", "", "shop is up, and may be accepting writes; its code is back already, so doing nothing keeps all of them"},
		{"crash", "app:1", "shop is down; its code is back already, so doing nothing keeps the data as it is"},
	} {
		text := strings.Replace(appWithDatabase, "after=db", "after=db replicas=2", 1)
		w := newUndoWorld(t, withTag(text, "1"))
		w.crashingImage = test.crashing
		w.push("b", withTag(text, test.tag))
		_, plan, err := volumestatus.PlanRollback(w.view(), "shop", "")
		w.must(err)
		w.expectText(plan.Alternative, test.want)
	}
}

const wiki = "shop\n  app app:TAG volume=pages"

// deployTags deploys versions of the wiki an hour apart, and returns the IDs of their checkpoints.
func (w *world) deployTags(tags ...string) (checkpoints []string) {
	for _, tag := range tags {
		w.run(time.Hour)
		w.push(fmt.Sprintf("b%d", w.view().Index), withTag(wiki, tag))
		checkpoints = append(checkpoints, state.CopiesOf(w.view(), "shop")[0].ID)
	}
	return checkpoints
}

// editCopies changes the records of the copies, or deletes those for which edit returns false.
func (w *world) editCopies(edit func(*state.Copy) bool) {
	records := state.Copies.OnNode("n1")
	for name, e := range records.All(w.view()) {
		if edit(&e.Value) {
			w.apply(state.Item{records.Put(name, e.Version, e.Value)})
		} else {
			w.apply(state.Item{records.Delete(name, e.Version)})
		}
	}
}

func (w *world) expectRestoreOf(name, checkpoint, image string) {
	w.Helper()
	op, plan, err := volumestatus.PlanRollback(w.view(), "shop", name)
	w.must(err)
	got := coverage.ImagesOf(w.view().ServiceSpec(w.view().Releases.Ref(op.Rollback.Release).Value.Services["app"]))
	if plan.Backup != checkpoint || got != image {
		w.Errorf("it returns to %s with copy %s, want %s with %s", got, plan.Backup, image, checkpoint)
	}
}

func TestRollbackFollowsTheHistoryWhicheverCheckpointsAreLeft(t *testing.T) {
	for _, keepsFirst := range []bool{true, false} {
		w := newUndoWorld(t, withTag(wiki, "1"))
		first := w.deployTags("2")[0]
		w.editCopies(func(*state.Copy) bool { return keepsFirst })
		if w.deployTags("1"); keepsFirst {
			w.expectRestoreOf("", first, "app:1")
		}
		w.expectRestoreOf("", w.deployTags("2")[0], "app:1")
	}
}

func (w *world) expectChoice(checkpoints ...string) {
	w.Helper()
	_, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
	for _, id := range checkpoints {
		w.expectText(fmt.Sprint(err), "`gitopsctl rollback shop "+id+" --with-data`")
	}
}

func TestRollbackAsksIfCheckpointsLackTheirRecord(t *testing.T) {
	w := newUndoWorld(t, withTag(wiki, "1"))
	first := w.deployTags("crash")[0]
	w.push("c", withTag(wiki, "1"))
	second := w.deployTags("3")[0]
	w.expectRestoreOf("", second, "app:1")
	w.editCopies(func(c *state.Copy) bool { c.Release = ""; return true })
	w.expectChoice(first, second)
	w.expectRestoreOf(first, first, "app:1")
	w.expectRestoreOf(second, second, "app:1")
}

func TestRollbackAsksIfTheHistoryIsCut(t *testing.T) {
	w := newUndoWorld(t, withTag(wiki, "1"))
	w.deployTags("2")
	for i := range state.KeepHistory {
		w.push(fmt.Sprint("c", i, "e"), withTag(wiki, "2")+fmt.Sprint(" env.N=", i))
	}
	ids := w.deployTags("1", "2")
	w.expectChoice(ids...)
	w.expectRestoreOf(ids[1], ids[1], "app:1")
}

func TestUndoOfAnApplicationWithoutFiles(t *testing.T) {
	for refusedIn, want := range map[volumes.OperationPhase]state.OutcomeKind{"": state.RolledBack, volumes.Preparing: state.Stalled, volumes.Swapping: state.Stalled} {
		w := newUndoWorld(t, withTag(appWithDatabase, "1"))
		w.fails = refusedIn
		database := workflow.SoleTaskOf(w.view(), "shop/db").ID
		w.push("b", withTag(appWithDatabase, "crash"))
		if got := w.shopStatus().Outcome; got.Kind != want || workflow.SoleTaskOf(w.view(), "shop/db").ID != database {
			t.Errorf("refused in %q: got %+v, want %s with the same database task", refusedIn, got, want)
		}
	}
}

func TestRestoreRepeatsTheJobsThatRanSince(t *testing.T) {
	const text = "shop\n  app app:TAG after=migrate:completed\n  migrate job:TAG job after=db\n  db postgres:15 volume=rows"
	restore := func(w *world, taken time.Time) string {
		w.trace = nil
		op := volumes.Operation{ID: fmt.Sprint("r", w.view().Index), Kind: volumes.Restore, Trigger: volumes.Manual, Stack: "shop", Parts: coverage.PartsOf(w.view(), "shop")}
		w.snapshotTime = taken
		w.start(op)
		svc, _ := w.view().Services.Get("shop/migrate")
		return fmt.Sprintf("%d repeats, app runs: %t", svc.Value.Restart, workflow.SoleTaskOf(w.view(), "shop/app").ID != "")
	}
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyStopped}, withTag(text, "1"))
	w.run(time.Hour)
	before := w.now.Wall
	w.run(time.Hour)
	w.push("b", withTag(text, "2"))
	w.run(time.Hour)
	w.expectText(restore(w, w.now.Wall), "0 repeats, app runs: true")
	w.expectText(restore(w, before), "1 repeats, app runs: true")
	w.slowJobs = true
	w.expectText(restore(w, before), "2 repeats, app runs: false")
	w.slowJobs = false
	w.run(time.Minute)
	w.expectText(string(w.shopStatus().Health), "Healthy")

	w.crashingImage, w.slowJobs = "job:2", true
	restore(w, before)
	w.run(time.Hour)
	op := w.last()
	w.expectText(volumestatus.OfOperation(w.view(), &op).Error, "the job shop/migrate fails on the restored data")
}

func TestOperationForgetsThatAServiceWasNotReady(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, "shop\n  db postgres:15 volume=rows")
	w.crashingImage = "postgres:15"
	w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
	w.run(time.Hour)
	op := w.last()
	w.expectText(op.Warning, "shop/db is not ready")
	w.crashingImage = ""
	w.run(time.Hour)
	if got := volumestatus.OfOperation(w.view(), &op); got.Warning+got.Error != "" {
		t.Errorf("got %+v", got)
	}
}

func TestMoveToANodeThatIsDrainedMeanwhileBlamesThatNode(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, "shop\n  db postgres:15 volume=rows")
	op, err := workflow.PlanMove(w.view(), w.now, "n1/volume/shop_rows", "n2")
	w.must(err)
	w.hangs = volumes.Preparing
	w.start(op)
	w.setNode(2, state.Drained)
	w.hangs = ""
	w.run(time.Minute)
	w.expectText(w.last().Error, "is unreachable or accepts no tasks")
}

func TestCopyAfterAnotherClientHasStartedIsNotTheOldVersions(t *testing.T) {
	const text = "shop\n  db postgres:15 volume=rows\n  web app:TAG after=db\n  worker app:TAG after=db monitor=1h"
	w := newUndoWorld(t, withTag(text, "1"))
	w.run(2 * time.Hour)
	w.checkpoints = false // that of the worker fails
	w.push("b", withTag(text, "2"))
	request := api.CheckpointRequest{Task: workflow.SoleTaskOf(w.view(), "shop/web").ID, Previous: "app:1"}
	if targets := checkpoint.Targets(w.view(), request); len(targets) != 1 || targets[0].Images["worker"] != "app:2" {
		t.Errorf("got %+v", targets)
	}
}
