package worker

import (
	"cmp"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// imageVolumes returns the VOLUME paths of a task's images by container, or nil if there are none. For
// an image that has not been inspected, the last report stands.
func (w *Worker) imageVolumes(a *converge.Assignment) map[string][]string {
	var volumes map[string][]string
	for i := range a.Spec.Containers {
		name := a.Spec.Containers[i].Name
		paths := a.Last.Volumes[name]
		if img := w.memoryOf(a.ID).images[name]; img.Digest != "" {
			paths = taskrun.VolumePaths(img)
		}
		if len(paths) == 0 || a.Spec.Containers[i].ScratchVolumes {
			continue
		}
		if volumes == nil {
			volumes = map[string][]string{}
		}
		volumes[name] = paths
	}
	return volumes
}

// gateOnData keeps a task from starting while another task holds its exclusive data. The node enforces
// this because the leader learns an image's volumes only after the pull.
func (w *Worker) gateOnData(view *state.View, assigned []converge.Assignment) {
	live := map[string]bool{}
	for _, c := range w.containers {
		if c.Phase == converge.Running || c.Phase == converge.Paused {
			live[c.Task] = true
		}
	}
	tasks := make([]volumes.LocalTask, len(assigned))
	for i := range assigned {
		a := &assigned[i]
		m := w.memoryOf(a.ID)
		mayBeStarting := m.Busy && m.preparing == nil // a pull or create runs nothing
		tasks[i] = volumes.LocalTask{
			Task:    &a.Task,
			Spec:    &a.Spec,
			Volumes: w.imageVolumes(a),
			Active:  live[a.ID] || mayBeStarting,
			Ended:   a.Last.HasEnded(),
			HasRun:  a.Last.StartedUnix > 0,
		}
	}
	gates := volumes.DataGates(view, tasks)
	for i := range assigned {
		a := &assigned[i]
		a.Gate = cmp.Or(a.Gate, gates[a.ID])
	}
}

// reportImageVolumes adds image volumes to the reports, once every node can read the field.
func (w *Worker) reportImageVolumes(view *state.View, assigned []converge.Assignment) {
	if view.Format < state.DataSafetyFormat {
		return
	}
	for i := range assigned {
		a := &assigned[i]
		report := w.lastReports[a.ID]
		report.Volumes = a.Last.Volumes
		if !a.Last.HasEnded() {
			report.Volumes = w.imageVolumes(a)
		}
		w.lastReports[a.ID] = report
	}
}

// UseDataCheck sets the check that precedes each creation and start of containers. Call it before Run.
func (w *Worker) UseDataCheck(check taskrun.DataCheck) { w.host.DataCheck = check }

// maxDataBackoff limits the failures that count for the backoff, so that a task starts soon after its data is back.
const maxDataBackoff = 3
