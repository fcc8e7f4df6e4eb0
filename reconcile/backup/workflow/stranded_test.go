package workflow

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// loseDuringRestore returns a world whose node n1 was lost in a phase of a restore, and the ID of that restore.
func loseDuringRestore(t *testing.T, phase Phase) (*world, string) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
	if w.hangs = phase; phase == Reverting {
		w.fails = Loading
	}
	w.start(Operation{Kind: Restore, Trigger: Manual})
	w.setGone("n1", &state.Gone{Since: w.now.Log})
	w.run(0)
	w.hangs, w.fails, w.trace = "", "", nil
	return w, w.last().ID
}

func (w *world) operation(id string) *Operation {
	e, _ := Operations.Get(w.view(), id)
	return &e.Value
}

func TestRestoreEndsWhenItsNodeIsLost(t *testing.T) {
	for _, phase := range []Phase{Preparing, Swapping, Loading, Reverting} {
		t.Run(string(phase), func(t *testing.T) {
			w, id := loseDuringRestore(t, phase)
			if st := w.operation(id).Status(w.view()); !st.Finished || st.Error == "" {
				t.Errorf("the restore has not failed: %+v", st)
			}
			isCritical := func(n api.Notice) bool { return n.Severity == api.SeverityCritical }
			if all := Notices(w.view(), w.now); slices.ContainsFunc(all, isCritical) != (phase != Preparing) {
				t.Errorf("got the notices %v", all)
			}
			w.recover()
			w.expectVolumes("n2/volume/shop_data")
			if st, _ := status.OfStack(w.view(), "shop"); st.Health != status.Healthy {
				t.Errorf("the stack is %s after the recovery, which is %+v", st.Health, w.last())
			}
			w.setGone("n1", nil)
			if w.run(0); w.operation(id).Phase != Done {
				t.Errorf("after the node's return, the restore is %s", w.operation(id).Phase)
			}
		})
	}
}

func TestReturningNodeUndoesItsRestoreBeforeAnyStart(t *testing.T) {
	for _, recoveryFails := range []bool{false, true} {
		w, id := loseDuringRestore(t, Loading)
		if recoveryFails {
			w.fails = Loading
			if w.recover(); w.last().Phase != Done || !slices.Contains(w.trace, "loading") {
				t.Fatalf("the recovery is %s after %v", w.last().Phase, w.trace)
			}
			w.fails, w.trace = "", nil
		}
		w.expectVolumes("n1/volume/shop_data")
		w.setGone("n1", nil)
		w.run(0)
		reverted, started := slices.Index(w.trace, "reverting"), slices.Index(w.trace, "db:1")
		if reverted < 0 || started < reverted || w.operation(id).Phase != Done {
			t.Errorf("the restore is %s after %v", w.operation(id).Phase, w.trace)
		}
	}
}

func TestNodeThatReturnsAfterARecoverySetsItsDataAside(t *testing.T) {
	w, _ := loseDuringRestore(t, Preparing)
	w.recover()
	id := w.last().ID
	w.run(2 * maxKeep)
	w.setGone("n1", nil)
	w.hangs = Retiring
	w.run(0)
	move, err := PlanMove(w.view(), w.now, "n2/volume/shop_data", "n1")
	w.must(err)
	if w.start(move); w.last().Phase != Queued {
		t.Errorf("a move to n1 is %s before n1 has set its data aside", w.last().Phase)
	}
	w.hangs = ""
	w.run(0)
	isNamed := func(n api.Notice) bool {
		return n.ID == catalog.VolumeOldData && strings.Contains(n.Action, "discard "+id)
	}
	if op := w.operation(id); !op.OldData || op.Phase != Done || !slices.ContainsFunc(Notices(w.view(), w.now), isNamed) {
		t.Errorf("the recovery is %+v, with the notices %v", op, Notices(w.view(), w.now))
	}
	w.expectVolumes("n1/volume/shop_data")
}

func TestDrainDoesNotStallARestore(t *testing.T) {
	for phase, succeeds := range map[Phase]bool{Swapping: false, Loading: true} {
		w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
		w.hangs = phase
		w.start(Operation{Kind: Restore, Trigger: Manual})
		w.setNode(1, state.Drained)
		w.run(0)
		w.hangs = ""
		if w.run(0); w.last().Phase != Done && w.last().Phase != Starting || (w.last().Error == "") != succeeds {
			t.Errorf("after a drain while it was %s, the restore is %s: %s", phase, w.last().Phase, w.last().Error)
		}
	}
}

func TestAnUpdateThatWaitsForALostNodeNamesTheWaysOut(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, shop)
	w.setGone(PartsOf(w.view(), "shop")[0].Node, &state.Gone{})
	if got := blockedUpdates(w.view()); len(got) > 0 {
		t.Errorf("without an update, got %v", got)
	}
	w.push("b", strings.ReplaceAll(shop, "web:1", "web:2"))
	if got := Notices(w.view(), w.now)[0]; !strings.Contains(got.Action, "`gitopsctl volume restore shop --node-lost`") {
		t.Errorf("got %v", got)
	}
}
