package decide_test

import (
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// runVolumeCommand runs the commands of TestReconcile that concern the copies of volumes:
//
//	stop STACK/SERVICE / start STACK/SERVICE    hold a service, as a backup does, and release it
//	duplicate KEY NODE                          record another copy, as an earlier release did
//	relocate KEY NODE                           record a finished move
//	choose KEY                                  make a copy the real one
//	snapshot KEY                                finish a volume's last snapshot
//	copies                                      show each copy with its role and users, and the splits
func (w *world) runVolumeCommand(d *datadriven.TestData, arg func(int) string) {
	v := w.view()
	stack, service, _ := strings.Cut(arg(0), "/")
	switch d.Cmd {
	case "stop":
		w.put(state.Holds.Put(state.HoldName(stack, service), 0, state.Hold{
			Reason:  state.Reason{ID: "person", Message: "stopped"},
			Targets: []state.HoldTarget{{Service: service}},
		}))
	case "start":
		e, _ := state.Holds.Get(v, state.HoldName(stack, service))
		w.put(state.Holds.Delete(state.HoldName(stack, service), e.Version))
	case "duplicate", "relocate":
		e, _ := v.Volumes.Get(arg(0))
		e.Value.Node = arg(1)
		w.put(state.Put(state.VolumeKey(arg(1), e.Value.Kind, e.Value.Name), 0, e.Value))
		if d.Cmd == "duplicate" {
			return
		}
		_, tasks := volumes.Users(v, arg(0))
		w.put(state.Delete[state.Volume](arg(0), e.Version))
		for _, id := range tasks {
			t, _ := v.Tasks.Get(id)
			t.Value.Desired = state.DesiredStop
			w.put(state.Put(id, t.Version, t.Value))
		}
	case "choose":
		w.word(decide.ChooseVolume(v, arg(0), w.time()))
	case "snapshot":
		e, _ := state.FinalSnapshots.Get(v, arg(0))
		w.put(state.FinalSnapshots.Delete(arg(0), e.Version))
	case "copies":
		for key, e := range v.Volumes.All() {
			w.say("%s [%s] needed by %v", key, data.RoleOf(v, e.Value), volumes.ServicesNeeding(v, e.Value))
		}
		for _, split := range volumes.Splits(v) {
			w.say("%s: %s", split.Stack, split.Reason)
		}
	default:
		w.t.Fatalf("unknown command %s", d.Cmd)
	}
}
