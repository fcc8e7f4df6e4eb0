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
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The reports of a verification of one snapshot.
var (
	foundDamage = volumes.OperationReport{Error: "bad block", Verified: map[int]string{0: "bad block"}}
	foundNone   = volumes.OperationReport{Verified: map[int]string{0: ""}}
)

func newDamageWorld(t *testing.T, text string) *world {
	t.Helper()
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive}, text)
	w.backUpEachPart()
	return w
}

func (w *world) backUpEachPart() {
	for _, part := range coverage.PartsOf(w.view(), "shop") {
		w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual, Parts: []volumes.Part{part}})
	}
}

// newestPart returns the first part of shop with its newest snapshot.
func (w *world) newestPart() volumes.Part {
	part := coverage.PartsOf(w.view(), "shop")[0]
	part.Snapshot.ID = workflow.LastResult(w.view(), "shop", part).Snapshot
	return part
}

// verify runs a verification of a part that ends with a report.
func (w *world) verify(part volumes.Part, isRehearsal bool, r volumes.OperationReport) {
	w.hangs = volumes.Preparing
	w.start(volumes.Operation{Kind: volumes.Verify, Rehearse: isRehearsal, Trigger: volumes.Manual, Parts: []volumes.Part{part}})
	r.Phase = volumes.Preparing
	r.Done = true
	w.apply(state.Item{volumes.OperationReports.OnNode(part.Node).Set(w.last().ID, r)})
	w.hangs = ""
	w.run(0)
}

// expectHeld checks, for each part of shop, whether retention keeps a snapshot that has expired, and the notices.
func (w *world) expectHeld(when string, want ...bool) {
	w.Helper()
	var got []bool
	for _, part := range coverage.PartsOf(w.view(), "shop") {
		all := []api.Snapshot{{ID: "temporary", Trigger: workflow.Preupload}, {ID: "old"}, {ID: "new", Time: w.now.Wall}}
		series := workflow.JoinSeries(w.view(), "shop", part, all)
		got = append(got, len(workflow.Expired(series, all[2], manifest.Backup{KeepLast: 1})) == 0)
		if series[0].ID != "temporary" {
			w.Errorf("%s, the temporary snapshot would stay", when)
		}
	}
	isReported := slices.ContainsFunc(volumestatus.Notices(w.view(), w.now), func(n api.Notice) bool { return n.ID == catalog.BackupDamaged })
	if !slices.Equal(got, want) || isReported != slices.Contains(want, true) {
		w.Errorf("%s, held: %v, want %v; reported: %t", when, got, want, isReported)
	}
}

func TestDamageLastsUntilTheNewestSnapshotPasses(t *testing.T) {
	for _, isRehearsal := range []bool{false, true} {
		w := newDamageWorld(t, "shop\n  db db:1 replicas=2 anonymous=/data")
		w.expectHeld("at first", false, false)
		damaged := w.newestPart()
		w.verify(damaged, isRehearsal, foundDamage)
		w.expectHeld("after the verification", true, false)
		w.expectData("shop/db.1/data=at-risk shop/db.2/data=saved")
		w.backUpEachPart()
		w.expectHeld("after a backup", true, false)
		w.expectText(volumestatus.Backups(w.view(), w.now, "shop")[0].Damage, "bad block")
		w.verify(damaged, isRehearsal, foundNone)
		w.expectHeld("after an older snapshot has passed", true, false)
		w.verify(w.newestPart(), isRehearsal, volumes.OperationReport{Error: "connection refused"})
		w.expectHeld("after a verification without a result", true, false)
		w.verify(w.newestPart(), isRehearsal, foundNone)
		w.expectHeld("after the newest snapshot has passed", false, false)
		w.expectData("shop/db.1/data=saved shop/db.2/data=saved")
	}
}

func TestVerificationWithoutAResultIsNoDamage(t *testing.T) {
	w := newDamageWorld(t, shop)
	w.verify(w.newestPart(), false, volumes.OperationReport{Error: "connection refused"})
	w.expectHeld("without the repository", false)

	w.hangs = volumes.Preparing
	w.start(volumes.Operation{Kind: volumes.Verify, Trigger: volumes.Manual, Parts: []volumes.Part{w.newestPart()}})
	op := w.last()
	_, err := workflow.Cancel(w.view(), &op, w.now, "me", false)
	w.must(err)
	w.apply(state.Item{volumes.Operations.Set(op.ID, op)})
	w.run(0)
	w.expectText(w.last().Error, "cancel")
	w.expectHeld("after a cancellation", false)
	w.expectNotice("")
}

func TestPlainVerificationIsNoRehearsal(t *testing.T) {
	w := newDamageWorld(t, shop)
	w.verify(w.newestPart(), true, volumes.OperationReport{Error: "the check failed"})
	w.expectHeld("after a failed check", false)
	w.verify(w.newestPart(), false, foundNone)
	w.expectNotice(catalog.BackupVerifyFailed)
	if got := volumestatus.Backups(w.view(), w.now, "shop")[0].LastVerified; !got.IsZero() {
		t.Errorf("lastVerified is %s", got)
	}
}

func TestDamageFollowsItsVolumeUntilThatLeavesGit(t *testing.T) {
	w := newDamageWorld(t, shop)
	w.verify(w.newestPart(), false, foundDamage)
	w.policy.Default = true // it applies to any service
	w.push("b", "shop\n  store db:1 volume=data")
	w.expectHeld("after a rename", true)
	w.start(w.planMoveToN2())
	w.expectHeld("after a move", true)
	w.push("c", "shop\n  store db:1 volume=other")
	w.run(time.Minute)
	w.expectHeld("with another volume", false)
	for name := range workflow.Damages.All(w.view()) {
		t.Errorf("the record %s is left", name)
	}
}

func TestRepairBacksUpBeforeItRewritesSnapshots(t *testing.T) {
	w := newDamageWorld(t, shop)
	w.verify(w.newestPart(), false, foundDamage)
	advice := volumestatus.Notices(w.view(), w.now)[0].Action
	before, after, _ := strings.Cut(advice, "`gitopsctl volume backup shop`")
	if strings.Contains(before, "forget") || !strings.Contains(after, "`restic repair snapshots --forget --tag stack=shop`") {
		t.Errorf("the advice is %q", advice)
	}
	var failing []string
	volumestatus.Metrics(w.view(), func(m *api.Metric, value float64, labels ...string) {
		if m == api.MetricVerifyFailing {
			failing = append(failing, fmt.Sprint(value, labels))
		}
	})
	w.expectText(fmt.Sprint(failing), "1 [shop db ]")
}
