package worker

import (
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RunningPIDs returns the main processes of a task's running containers. It may be called from any goroutine.
func (w *Worker) RunningPIDs(task string) (pids []int) {
	if running := w.host.Running.Load(); running != nil {
		for _, c := range *running {
			if c.Labels[taskrun.LabelTask] == task {
				pids = append(pids, c.PID)
			}
		}
	}
	return pids
}

// LayerSize implements [LayerSizer], if the runtime does. It may be called from any goroutine.
func (w *Worker) LayerSize(ctx context.Context, id string) (manifest.Bytes, error) {
	sizer, ok := w.cfg.Runtime.(runtime.LayerSizer)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return sizer.LayerSize(ctx, id)
}
