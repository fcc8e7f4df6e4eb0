package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Prefetch pulls the images of another node's task, ahead of its replacement on this node. It may be
// called from any goroutine.
func (w *Worker) Prefetch(ctx context.Context, view *state.View, id string) error {
	task, _ := view.Tasks.Get(id)
	spec, _ := view.Specs.Get(task.Value.Spec)
	report, _ := view.Reports.Get(id)
	j := job{
		Worker: w, task: converge.Assignment{Task: task.Value, Spec: spec.Value.Service},
		digests: report.Value.Images,
	}
	return j.pull(ctx).err
}
