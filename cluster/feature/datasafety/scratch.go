package datasafety

import (
	"context"
	"fmt"
	"maps"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file warns about data below an image's VOLUME in the formats where that is scratch space, as in Kubernetes.

// ReasonImageVolume is given for a task that has written to a VOLUME of its image that ends with the task.
const ReasonImageVolume = "data.image-volume"

// writtenScratch holds one such path for each task of a node.
const writtenScratch = state.Records[map[string]string]("image-volumes")

func init() { state.Declare(writtenScratch) }

func watchScratch(node string, written func() map[string]string) control.Controller {
	return control.OnNode("image-volumes", func(ctx context.Context, s control.State) error {
		for records := writtenScratch.OnNode(node); ; {
			if !ctxtime.Sleep(ctx, tickInterval) {
				return nil
			}
			paths, view := written(), s.View()
			stored, _ := records.Get(view, recordName)
			if maps.Equal(paths, stored.Value) || view.Format < state.CausesFormat {
				continue
			}
			change := records.Set(recordName, paths)
			if len(paths) == 0 {
				change = records.Delete(recordName, stored.Version)
			}
			_ = control.ProposeAll(ctx, s, "node/"+node, []state.Item{{change}}) // the next tick repeats it
		}
	})
}

// scratchNotices returns one notice for each service that has such a task.
func scratchNotices(v *state.View) (out []api.Notice) {
	reported := map[string]bool{}
	for node := range v.Nodes.All() {
		paths, _ := writtenScratch.OnNode(node).Get(v, recordName)
		for _, id := range state.Keys(paths.Value) {
			e := v.Tasks.Ref(id)
			if e == nil || e.Value.Node != node || e.Value.Desired == state.DesiredStop || reported[e.Value.Key()] {
				continue
			}
			reported[e.Value.Key()] = true
			message := fmt.Sprintf("%s keeps data in %s, which its image declares as VOLUME, but nothing is mounted there; "+
				"the next update deletes it", e.Value.Key(), paths.Value[id])
			out = append(out, api.Notice{
				Stack: e.Value.Stack, Service: e.Value.Service, Reason: state.Reason{ID: ReasonImageVolume, Message: message},
				Action: "save it with `gitopsctl cp`, and mount a volume there, or scratch space if it may be lost",
			})
		}
	}
	return out
}
