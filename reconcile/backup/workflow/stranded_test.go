package workflow_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// loseDuringRestore returns a world whose node n1 was lost in a phase of a restore, and the ID of that restore.
func loseDuringRestore(t *testing.T, phase volumes.OperationPhase) (*world, string) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
	if w.hangs = phase; phase == volumes.Reverting {
		w.fails = volumes.Loading
	}
	w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
	w.setGone("n1", &state.Gone{Since: w.now.Log})
	w.run(0)
	w.hangs, w.fails, w.trace = "", "", nil
	return w, w.last().ID
}

func (w *world) operation(id string) *volumes.Operation {
	e, _ := volumes.Operations.Get(w.view(), id)
	return &e.Value
}

func TestRestoreEndsWhenItsNodeIsLost(t *testing.T) {
	for _, phase := range []volumes.OperationPhase{volumes.Preparing, volumes.Swapping, volumes.Loading, volumes.Reverting} {
		t.Run(string(phase), func(t *testing.T) {
			w, id := loseDuringRestore(t, phase)
			if st := volumestatus.OfOperation(w.view(), w.operation(id)); !st.Finished || st.Error == "" {
				t.Errorf("the restore has not failed: %+v", st)
			}
			isCritical := func(n api.Notice) bool { return n.Severity == api.SeverityCritical }
			if all := volumestatus.Notices(w.view(), w.now); slices.ContainsFunc(all, isCritical) != (phase != volumes.Preparing) {
				t.Errorf("got the notices %v", all)
			}
			w.recover()
			w.expectVolumes("n2/volume/shop_data")
			if st, _ := status.OfStack(w.view(), "shop"); st.Health != status.Healthy {
				t.Errorf("the stack is %s after the recovery, which is %+v", st.Health, w.last())
			}
			w.setGone("n1", nil)
			if w.run(0); w.operation(id).Phase != volumes.Done {
				t.Errorf("after the node's return, the restore is %s", w.operation(id).Phase)
			}
		})
	}
}

func TestReturningNodeUndoesItsRestoreBeforeAnyStart(t *testing.T) {
	for _, recoveryFails := range []bool{false, true} {
		w, id := loseDuringRestore(t, volumes.Loading)
		if recoveryFails {
			w.fails = volumes.Loading
			if w.recover(); w.last().Phase != volumes.Done || !slices.Contains(w.trace, "loading") {
				t.Fatalf("the recovery is %s after %v", w.last().Phase, w.trace)
			}
			w.fails, w.trace = "", nil
		}
		w.expectVolumes("n1/volume/shop_data")
		w.setGone("n1", nil)
		w.run(0)
		reverted, started := slices.Index(w.trace, "reverting"), slices.Index(w.trace, "db:1")
		if reverted < 0 || started < reverted || w.operation(id).Phase != volumes.Done {
			t.Errorf("the restore is %s after %v", w.operation(id).Phase, w.trace)
		}
	}
}

func TestNodeThatReturnsAfterARecoverySetsItsDataAside(t *testing.T) {
	w, _ := loseDuringRestore(t, volumes.Preparing)
	w.recover()
	id := w.last().ID
	w.run(2 * workflow.MaxKeep)
	w.setGone("n1", nil)
	w.hangs = volumes.Retiring
	w.run(0)
	move, err := workflow.PlanMove(w.view(), w.now, "n2/volume/shop_data", "n1")
	w.must(err)
	if w.start(move); w.last().Phase != volumes.Queued {
		t.Errorf("a move to n1 is %s before n1 has set its data aside", w.last().Phase)
	}
	w.hangs = ""
	w.run(0)
	isNamed := func(n api.Notice) bool {
		return n.ID == catalog.VolumeOldData && strings.Contains(n.Action, "discard "+id)
	}
	if op := w.operation(id); !op.OldData || op.Phase != volumes.Done || !slices.ContainsFunc(volumestatus.Notices(w.view(), w.now), isNamed) {
		t.Errorf("the recovery is %+v, with the notices %v", op, volumestatus.Notices(w.view(), w.now))
	}
	w.expectVolumes("n1/volume/shop_data")
}

func TestDrainDoesNotStallARestore(t *testing.T) {
	for phase, succeeds := range map[volumes.OperationPhase]bool{volumes.Swapping: false, volumes.Loading: true} {
		w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
		w.hangs = phase
		w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
		w.setNode(1, state.Drained)
		w.run(0)
		w.hangs = ""
		if w.run(0); w.last().Phase != volumes.Done && w.last().Phase != volumes.Starting || (w.last().Error == "") != succeeds {
			t.Errorf("after a drain while it was %s, the restore is %s: %s", phase, w.last().Phase, w.last().Error)
		}
	}
}

func TestAnUpdateThatWaitsForALostNodeNamesTheWaysOut(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, shop)
	w.setGone(coverage.PartsOf(w.view(), "shop")[0].Node, &state.Gone{})
	if got := volumestatus.BlockedUpdates(w.view()); len(got) > 0 {
		t.Errorf("without an update, got %v", got)
	}
	w.push("b", strings.ReplaceAll(shop, "web:1", "web:2"))
	if got := volumestatus.Notices(w.view(), w.now)[0]; !strings.Contains(got.Action, "`gitopsctl volume restore shop --node-lost`") {
		t.Errorf("got %v", got)
	}
}
