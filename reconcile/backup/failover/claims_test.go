package failover_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const claimedVolume = "n1/volume/pg"

func (w *world) operation(id string, kind volumes.OperationKind, phase volumes.OperationPhase) volumes.Operation {
	vol, _ := w.View().Volumes.Get(claimedVolume)
	op := volumes.Operation{
		ID: id, Kind: kind, Stack: "shop", Phase: phase, Since: w.now.Log, Created: w.now.Log,
		Parts: []volumes.Part{{Node: "n1", Volumes: []state.Volume{vol.Value}}},
	}
	if op.Parts[0].Policy.Repository = "nas"; kind == volumes.Move {
		op.To = "n2"
	}
	return op
}

func (w *world) requestFailover() error {
	change, _, err := failover.RequestFailover(w.View(), w.now, api.StandbyRef{ID: w.standby().ID}, "admin")
	if err == nil {
		w.put(change)
	}
	return err
}

// newBusyWorld has an operation of the given kind under way on the database's volume, and a second copy on n3.
func newBusyWorld(t *testing.T, kind string) *world {
	w := newWorld(t)
	w.report(w.now.Wall)
	vol, _ := w.View().Volumes.Get(claimedVolume)
	vol.Value.Own = true
	w.put(state.Set(claimedVolume, vol.Value), volumes.Repositories.Set("nas", api.Repository{}))
	switch kind {
	case "nothing":
	case "failover":
		if err := w.requestFailover(); err != nil {
			t.Fatal(err)
		}
	default:
		w.put(volumes.Operations.Set("first", w.operation("first", volumes.OperationKind(kind), volumes.Preparing)))
	}
	return w
}

// beginnings try an action through its real entry point, and report whether it went ahead.
var beginnings = map[string]func(w *world) bool{
	"backup":   func(w *world) bool { return w.leavesQueue(volumes.Backup) },
	"restore":  func(w *world) bool { return w.leavesQueue(volumes.Restore) },
	"move":     func(w *world) bool { return w.leavesQueue(volumes.Move) },
	"failover": func(w *world) bool { return w.requestFailover() == nil },
	"drain": func(w *world) bool {
		id := w.standby().ID
		if w.setAvailability("n1", state.Drained); w.get(id).Phase == volumes.StandbyCatchingUp {
			w.finish(id)
		}
		return w.get(id).Phase == volumes.StandbyPreparing && w.get(id).Failover.Switch
	},
	"forget": func(w *world) bool {
		return api.CheckVolume(w.View(), api.Operation{Kind: api.OpVolumeForget, Volume: claimedVolume, Force: true}) == nil
	},
	"rm": func(w *world) bool {
		w.put(state.Delete[state.Task](oldTask, w.View().Tasks.Ref(oldTask).Version))
		return api.CheckVolume(w.View(), api.Operation{Kind: api.OpVolumeRemove, Volume: claimedVolume, Force: true}) == nil
	},
	"choose": func(w *world) bool {
		other := state.Volume{Name: "pg", Kind: manifest.MountVolume, Stack: "shop", Node: "n3"}
		w.put(state.Set("n3", state.Node{Name: "n3"}), state.Set(volumes.Key(other), other))
		_, _, err := decide.ChooseVolume(w.View(), volumes.Key(other), w.now)
		return err == nil
	},
}

func (w *world) leavesQueue(kind volumes.OperationKind) bool {
	w.put(volumes.Operations.Set("second", w.operation("second", kind, volumes.Queued)))
	items, _ := workflow.Step(w.View(), w.now, "n1", nil)
	for _, item := range items {
		w.put(item...)
	}
	e, _ := volumes.Operations.Get(w.View(), "second")
	if waiting := volumestatus.OfOperation(w.View(), &e.Value).Waiting; e.Value.Phase == volumes.Queued && waiting == "" {
		w.t.Errorf("the %s does not say what it waits for", kind)
	}
	return e.Value.Phase != volumes.Queued
}

func TestEveryActionAsksTheConflictTable(t *testing.T) {
	for _, first := range strings.Fields("nothing backup restore move failover") {
		for second, begin := range beginnings {
			t.Run(second+" during "+first, func(t *testing.T) {
				want := first == "nothing" || first == "backup" && second == "failover"
				if got := begin(newBusyWorld(t, first)); got != want {
					t.Errorf("went ahead: %t, want %t", got, want)
				}
			})
		}
	}
}

func TestClaimEndsWithItsNode(t *testing.T) {
	for first, node := range map[string]string{"backup": "n1", "restore": "n1", "move": "n1", "failover": "n2"} {
		w := newBusyWorld(t, first)
		w.put(state.Set(node, state.Node{Name: node, Gone: &state.Gone{Since: w.now.Log}}))
		if !beginnings["forget"](w) {
			t.Errorf("the %s still claims the volume after the loss of %s", first, node)
		}
	}
}

func TestOnlyForgetPassesAStuckClaim(t *testing.T) {
	w := newBusyWorld(t, "nothing")
	op := w.operation("first", volumes.Restore, volumes.Reverting)
	op.Error = "canceled"
	w.put(volumes.Operations.Set("first", op))
	if beginnings["forget"](w) {
		t.Error("forgot a volume while its restore was being undone")
	}
	w.put(volumes.OperationReports.OnNode("n1").Set("first", volumes.OperationReport{Phase: volumes.Reverting, Error: "I/O error"}))
	if !beginnings["forget"](w) || beginnings["rm"](w) {
		t.Error("want forget, and only that, after the node has failed to undo the restore")
	}
}

func TestQueuedRestoreDoesNotHoldUpTheFailoverThatItWaitsFor(t *testing.T) {
	w := newBusyWorld(t, "failover")
	w.leavesQueue(volumes.Restore)
	w.after(0)
	if s := w.standby(); s.Phase != volumes.StandbyPreparing || s.Volumes.ReplacedBy(w.View()) != "" {
		t.Errorf("got %s (%s), want a failover whose last pass may run", s.Phase, s.Failure)
	}
}
