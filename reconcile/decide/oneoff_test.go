package decide_test

import (
	"slices"
	"strings"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (w *world) oneOff(d *datadriven.TestData) {
	stack, service, _ := strings.Cut(d.CmdArgs[0].Key, "/")
	request := d.CmdArgs[1].Key
	id := state.OneOffID(stack, request)
	switch command, hasCommand := d.Arg("command"); {
	case hasCommand:
		task, _ := w.view().Tasks.Get(id)
		report, _ := w.view().Reports.Get(id)
		entrypoint := []string{"entrypoint"}
		image := operate.OneOffImage{
			ProcessOf: func(*manifest.Container) (_, _ []string) { return entrypoint, []string{"server", "--port"} },
			Volumes:   report.Value.Volumes[service],
		}
		w.word(nil, "allowed", operate.CheckOneOffProcess(w.view(), &task.Value, image, slices.Concat(entrypoint, command.Vals)))
	case d.HasArg("end"):
		for range 3 { // stop it, delete it, and release its hold
			items, _ := operate.EndOneOffs(w.view(), id, w.now)
			for _, item := range items {
				w.put(item...)
			}
			w.settleFor(0, false)
		}
	default:
		item, err := decide.BeginOneOffAt(w.view(), stack, service, request, scenario.CurrentVersion(w.view(), stack, service), w.time())
		w.word(item, "created "+id, err)
	}
	for key, e := range w.view().Volumes.All() {
		if claim := volumes.FindConflict(w.view(), volumes.VolumeMove, "", e.Value); claim != nil {
			w.say("%s is claimed by %s", key, claim.ID)
		}
	}
}
