package workflow_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRehearsalConfirmsOnlySimilarDumps(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump, Dump: []string{"right"}}, shop)
	backUp := func() {
		w.hangs = volumes.Snapshotting
		w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
		id := w.last().ID
		taken := map[int]volumes.PartSnapshot{0: {ID: id, Time: w.now.Wall, Bytes: 800, Dump: true, Suspect: "small"}}
		w.apply(state.Item{volumes.OperationReports.OnNode("n1").Set(id, volumes.OperationReport{Phase: volumes.Snapshotting, Done: true, Snapshots: taken})})
		w.run(0)
	}
	rehearse := func(command ...string) {
		parts := coverage.PartsOf(w.view(), "shop")
		parts[0].Snapshot.ID = workflow.LastResult(w.view(), "shop", parts[0]).Snapshot
		parts[0].Policy.Verify = &manifest.BackupVerify{Command: command}
		w.start(volumes.Operation{Kind: volumes.Verify, Rehearse: true, Trigger: volumes.Manual, Parts: parts})
	}
	expect := func(when string, size int64, isAccepted bool) {
		t.Helper()
		if got := workflow.CheckDumpSize(w.view(), "shop", coverage.PartsOf(w.view(), "shop")[0], size, 46<<20); (got == "") != isAccepted {
			t.Errorf("%s, a dump of %d bytes gets %q", when, size, got)
		}
	}
	backUp()
	expect("without a rehearsal", 800, false)
	w.expectNotice(catalog.BackupSuspect)
	rehearse("check")
	w.expectNotice("")
	backUp()
	expect("after a rehearsal", 693, true)
	expect("after a rehearsal", 300, false)

	w.policy.Dump = []string{"wrong"}
	w.push("b", shop)
	expect("with another command", 800, false)
	rehearse("check")
	expect("after a rehearsal of the earlier command's dump", 800, false)
	backUp()
	expect("after a backup with the new command", 800, false)
	rehearse("check")
	expect("after a rehearsal of its dump", 800, true)
	rehearse()
	expect("after a rehearsal without a command", 800, false)
}

func TestShrunkDumpStaysSuspectUntilARehearsal(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump, Dump: []string{"dump"}}, shop)
	backUp := func(size int64, isSuspect bool) {
		t.Helper()
		why := workflow.CheckDumpShrinkage(w.view(), "shop", coverage.PartsOf(w.view(), "shop")[0], size)
		if (why != "") != isSuspect {
			t.Errorf("a dump of %d bytes gets %q", size, why)
		}
		w.hangs = volumes.Snapshotting
		w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
		id := w.last().ID
		taken := map[int]volumes.PartSnapshot{0: {ID: id, Time: w.now.Wall, Bytes: size, Dump: true, Suspect: why}}
		w.apply(state.Item{volumes.OperationReports.OnNode("n1").Set(id, volumes.OperationReport{Phase: volumes.Snapshotting, Done: true, Snapshots: taken})})
		w.run(0)
	}
	backUp(4<<20, false)
	backUp(1<<20, false)
	backUp(4000, true)
	backUp(4000, true)
	parts := coverage.PartsOf(w.view(), "shop")
	parts[0].Snapshot.ID = workflow.LastResult(w.view(), "shop", parts[0]).Snapshot
	parts[0].Policy.Verify = &manifest.BackupVerify{Command: []string{"check"}}
	w.start(volumes.Operation{Kind: volumes.Verify, Rehearse: true, Trigger: volumes.Manual, Parts: parts})
	backUp(4000, false)
}
