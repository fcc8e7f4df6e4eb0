package worker

import (
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RunningContainers maps the IDs of the running containers to their tasks. It may be called from any goroutine.
func (w *Worker) RunningContainers() map[string]string {
	tasks := map[string]string{}
	if running := w.running.Load(); running != nil {
		for _, c := range *running {
			tasks[c.ID] = c.Labels[labelTask]
		}
	}
	return tasks
}

// RunningPIDs returns the main processes of a task's running containers. It may be called from any goroutine.
func (w *Worker) RunningPIDs(task string) (pids []int) {
	if running := w.running.Load(); running != nil {
		for _, c := range *running {
			if c.Labels[labelTask] == task {
				pids = append(pids, c.PID)
			}
		}
	}
	return pids
}

// LayerSize implements [LayerSizer], if the runtime does. It may be called from any goroutine.
func (w *Worker) LayerSize(ctx context.Context, id string) (manifest.Bytes, error) {
	sizer, ok := w.cfg.Runtime.(LayerSizer)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return sizer.LayerSize(ctx, id)
}
