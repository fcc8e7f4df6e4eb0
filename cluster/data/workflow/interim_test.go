package workflow

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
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
		if len(all) != 4 || SupersededCheckpoints(all)[first.ID] || IsSpareCheckpoint(v, &first) {
			t.Errorf("%s: the first of these checkpoints may be deleted: %+v", consistency, all)
		}
		if snapshot := sorted(v, points, "")[0].Value.Parts[0].Snapshot.ID; !slices.Contains(NeededSnapshots(v, "shop"), snapshot) {
			t.Errorf("%s: the first snapshot may be deleted", consistency)
		}
		if _, plan, err := PlanRollback(v, "shop", ""); err != nil || plan.Backup != first.ID {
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
	_, plan, err := PlanRollback(w.view(), "shop", update.Back)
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
		w := newUndoWorld(t, withTag(appWithDatabase, "1"))
		w.crashingImage = test.crashing
		w.push("b", withTag(appWithDatabase, test.tag))
		_, plan, err := PlanRollback(w.view(), "shop", "")
		w.must(err)
		w.expectText(plan.Alternative, test.want)
	}
}
