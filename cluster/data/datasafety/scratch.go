package datasafety

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file warns about data below an image's VOLUME in the formats where that is scratch space, as in Kubernetes.

// writtenScratch holds one such path for each task of a node.
const writtenScratch = state.Records[map[string]string]("image-volumes")

func init() { state.Declare(writtenScratch) }

// watchPaths keeps a record with the path of each task of the node that find returns.
func watchPaths(
	node string, kind state.Records[map[string]string], interval time.Duration, find func(*state.View) map[string]string,
) control.Controller {
	return control.OnNode(string(kind), func(ctx context.Context, s control.State) error {
		records := kind.OnNode(node)
		periodic.Work{Name: string(kind), Interval: interval, Delay: interval, Log: s}.Do(ctx, func(view *state.View) {
			paths := find(view)
			stored, _ := records.Get(view, recordName)
			if maps.Equal(paths, stored.Value) || view.Format < state.CausesFormat {
				return
			}
			change := records.Set(recordName, paths)
			if len(paths) == 0 {
				change = records.Delete(recordName, stored.Version)
			}
			_ = control.ProposeAll(ctx, s, "node/"+node, []state.Item{{change}}) // the next pass repeats it
		})
		return nil
	})
}

// pathNotices returns one notice for each service that has a task in such a record. The message of the template is a
// format for the service and the path.
func pathNotices(v *state.View, kind state.Records[map[string]string], template api.Notice) (out []api.Notice) {
	reported := map[string]bool{}
	for node := range v.Nodes.All() {
		paths, _ := kind.OnNode(node).Get(v, recordName)
		for _, id := range state.Keys(paths.Value) {
			e := v.Tasks.Ref(id)
			if e == nil || e.Value.Node != node || e.Value.Desired == state.DesiredStop || reported[e.Value.Key()] {
				continue
			}
			reported[e.Value.Key()] = true
			n := template
			n.Stack = e.Value.Stack
			n.Service = e.Value.Service
			n.Reason.Message = fmt.Sprintf(template.Reason.Message, e.Value.Key(), paths.Value[id])
			out = append(out, n)
		}
	}
	return out
}

func scratchNotices(v *state.View) []api.Notice {
	return pathNotices(v, writtenScratch, api.Notice{
		Reason: state.Reason{ID: catalog.DataImageVolume, Message: "%s keeps data in %s, which its image declares as VOLUME, " +
			"but nothing is mounted there; the next update deletes it"},
		Action: "save it with `gitopsctl cp`, and mount a volume there, or scratch space if it may be lost",
	})
}
