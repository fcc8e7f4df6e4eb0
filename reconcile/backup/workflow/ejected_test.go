package workflow_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

func TestStaleDataOfAnEjectedStackIsNotBackedUp(t *testing.T) {
	policy := policyFor("of-n1")
	policy.BeforeUpdate = true
	w := newMovingWorld(t, placements["listed"], policy)
	w.run(48 * time.Hour)
	before := w.countBackups(volumes.Scheduled) + w.countBackups(volumes.Update)

	w.apply(state.Item{state.Holds.Set("shop/user", state.Hold{IsEjected: true})})
	version := w.view().Index
	w.pushTo("c", withTag(placements["listed"], "2"), "n1", policy)
	for range 5 {
		w.run(20 * time.Hour)
		w.expectNotice("")
	}
	if now := w.countBackups(volumes.Scheduled) + w.countBackups(volumes.Update); now > before {
		t.Errorf("%d backups were taken after the ejection", now-before)
	}
	if next := volumestatus.Backups(w.view(), w.now, "shop")[0].Next; !next.IsZero() {
		t.Errorf("the status promises a backup at %s", next)
	}

	w.apply(state.Item{state.Holds.Delete("shop/user", version)})
	w.run(24 * time.Hour)
	if last := volumestatus.Backups(w.view(), w.now, "shop")[0].LastSuccess; w.now.Wall.Sub(last) > 24*time.Hour {
		t.Errorf("after the return, the last backup is of %s", last)
	}
}
