package decide_test

import (
	"reflect"
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
)

// runMachineCommand runs the commands of TestReconcile that concern what the nodes have on their hosts:
//
//	disk NODE PATH=files|nothing|gone …   what a node finds at host paths; the default is nothing
//	survey                                look for services that run on empty directories, and show the warnings
//	drain-impact NODE                     what a drain would say
//	release NODE                          give up a lost node, as a restore does
func (w *world) runMachineCommand(d *datadriven.TestData, arg func(int) string) {
	switch d.Cmd {
	case "disk":
		if w.disks == nil {
			w.disks = state.HostLook{}
		}
		for _, a := range d.CmdArgs[1:] {
			w.disks.Set(arg(0), a.Key, state.Finding(a.Vals[0]))
		}
	case "survey":
		w.propose(plan.Plan{Items: new(machine.Survey).Next(w.view(), true, w.lookAtHosts)})
		misplaced := machine.Misplaced(w.view())
		for _, key := range state.Keys(misplaced) {
			w.say("%s", misplaced[key])
		}
	case "drain-impact":
		w.say("%s", strings.Join(decide.DrainImpact(w.view(), arg(0), w.time()), "\n"))
	case "release":
		w.put(machine.Release(w.view(), arg(0))...)
	}
}

func (w *world) lookAtHosts(look state.HostLook) state.HostLook {
	answers := state.HostLook{}
	for node, names := range look {
		for name := range names {
			answers.Set(node, name, state.FoundNothing)
			if found := w.disks[node][name]; found != "" {
				answers.Set(node, name, found)
			}
		}
	}
	return answers
}

// answerLooks renews the findings as the leader does, and reports whether any has changed.
func (w *world) answerLooks() (hasChanged bool) {
	for stack, e := range state.HostLooks.All(w.view()) {
		if found := w.lookAtHosts(e.Value); !reflect.DeepEqual(found, e.Value) {
			w.put(state.HostLooks.Put(stack, e.Version, found))
			hasChanged = true
		}
	}
	return hasChanged
}
