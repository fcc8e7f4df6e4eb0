package worker

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// imageVolumes returns the VOLUME paths of a task's images by container, or nil if there are none. For
// an image that has not been inspected, the last report stands.
func (w *Worker) imageVolumes(a *converge.Assignment) map[string][]string {
	var volumes map[string][]string
	for i := range a.Spec.Containers {
		name := a.Spec.Containers[i].Name
		paths := a.Last.Volumes[name]
		if img := w.memoryOf(a.ID).images[name]; img.Digest != "" {
			paths = volumePaths(img)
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

// volumePaths returns an image's absolute VOLUME paths, cleaned and sorted.
func volumePaths(img Image) []string {
	var paths []string
	for _, path := range img.Config.Volumes {
		if filepath.IsAbs(path) {
			paths = append(paths, filepath.Clean(path))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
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
	tasks := make([]reconcile.LocalTask, len(assigned))
	for i := range assigned {
		a := &assigned[i]
		m := w.memoryOf(a.ID)
		mayBeStarting := m.Busy && m.preparing == nil // a pull or create runs nothing
		tasks[i] = reconcile.LocalTask{
			Task:    &a.Task,
			Spec:    &a.Spec,
			Volumes: w.imageVolumes(a),
			Active:  live[a.ID] || mayBeStarting,
			Ended:   a.Last.HasEnded(),
		}
	}
	gates := reconcile.DataGates(view, tasks)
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

// DataCheck returns an error if a task would start without the data that its volumes have had. It may block.
type DataCheck func(v *state.View, t state.Task, spec *manifest.Service, stack *manifest.Stack) error

// UseDataCheck sets the check that precedes each creation and start of containers. Call it before Run.
func (w *Worker) UseDataCheck(check DataCheck) { w.dataCheck = check }

// maxDataBackoff limits the failures that count for the backoff, so that a task starts soon after its data is back.
const maxDataBackoff = 3

// checkData runs the data check if the action would create or mount the task's volumes.
func (j *job) checkData() error {
	mounts := j.action.Verb == converge.Create || j.action.Verb == converge.Renew || j.action.Verb == converge.Start
	if !mounts || j.dataCheck == nil {
		return nil
	}
	if err := j.dataCheck(j.cfg.Log.View(), j.task.Task, &j.task.Spec, &j.stack); err != nil {
		return &reasonError{ReasonDataMissing, false, err}
	}
	return nil
}
