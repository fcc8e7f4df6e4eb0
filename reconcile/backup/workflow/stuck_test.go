package workflow_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var cancelCommand = regexp.MustCompile("`gitopsctl volume cancel (\\w+)( --force)?`")

// Whichever step hangs or keeps failing, the alarm comes within a minute, and its commands release the services.
func TestEachHoldHasAnAlarmAndAWayOut(t *testing.T) {
	restore := func(w *world) { w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual}) }
	backUp := func(w *world) { w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual}) }
	move := func(w *world) {
		op, err := workflow.PlanMove(w.view(), w.now, "n1/volume/shop_data", "n2")
		w.must(err)
		w.start(op)
	}
	rollBack := func(w *world) {
		hangs := w.hangs
		w.hangs = ""
		w.push("b", strings.Replace(shop, "db:1", "db:2", 1))
		w.hangs = hangs
		op, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
		w.must(err)
		w.start(op)
	}
	dump := manifest.Backup{Consistency: manifest.ConsistencyDump}
	for name, test := range map[string]struct {
		policy       manifest.Backup
		start        func(*world)
		fails, hangs []volumes.OperationPhase
	}{
		"backup":   {start: backUp, hangs: []volumes.OperationPhase{volumes.Stopping, volumes.Snapshotting}},
		"move":     {start: move, hangs: []volumes.OperationPhase{volumes.Stopping, volumes.Syncing}},
		"restore":  {start: restore, hangs: []volumes.OperationPhase{volumes.Stopping, volumes.Swapping}},
		"rollback": {policy: manifest.Backup{BeforeUpdate: true}, start: rollBack, hangs: []volumes.OperationPhase{volumes.Stopping, volumes.Swapping, volumes.RollingBack}},
		"load":     {policy: dump, start: restore, hangs: []volumes.OperationPhase{volumes.Loading}},
		"revert":   {start: restore, fails: []volumes.OperationPhase{volumes.Swapping}, hangs: []volumes.OperationPhase{volumes.Reverting}},
		"abort":    {policy: dump, start: restore, fails: []volumes.OperationPhase{volumes.Loading}, hangs: []volumes.OperationPhase{volumes.Aborting, volumes.Reverting}},
	} {
		for _, phase := range test.hangs {
			t.Run(name+"/"+string(phase), func(t *testing.T) {
				w := newWorld(t, test.policy, shop)
				w.hangs = phase
				w.fails = append(test.fails, "")[0]
				test.start(w)
				op := w.operation(w.last().ID)
				if phase == volumes.Loading { // a database that runs may be busy
					w.expectNotice("")
					w.run(workflow.QuietLoadTime)
				}
				if op.Phase != phase {
					t.Fatalf("the operation is %s", op.Phase)
				}
				all := volumestatus.StuckNotices(w.view(), w.now)
				if len(all) != 1 || all[0].Severity != api.SeverityCritical {
					t.Fatalf("got the notices %+v", all)
				}
				command := cancelCommand.FindStringSubmatch(all[0].Action)
				op = w.operation(command[1])
				_, err := workflow.Cancel(w.view(), op, w.now, "admin", command[2] != "")
				w.must(err)
				w.apply(state.Item{volumes.Operations.Set(op.ID, *op)})
				w.run(0)
				for name := range state.Holds.All(w.view()) {
					t.Errorf("%s remains, and the operation is %s", name, w.operation(op.ID).Phase)
				}
			})
		}
	}
}

func TestFailingRevertIsCriticalAtOnce(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.fails = volumes.Swapping
	w.hangs = volumes.Reverting
	w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
	op := w.operation(w.last().ID)
	w.apply(state.Item{volumes.OperationReports.OnNode("n1").Set(op.ID, volumes.OperationReport{Phase: volumes.Reverting, Error: "read-only file system"})})
	if all := volumestatus.Notices(w.view(), w.now); len(all) != 1 || !strings.Contains(all[0].Message, "read-only file system") {
		t.Errorf("got %+v", all)
	}
	if _, err := workflow.Cancel(w.view(), op, w.now, "admin", false); err == nil {
		t.Error("services would start on half-restored data without --force")
	}
}
