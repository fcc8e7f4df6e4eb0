package worker

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maintainRetry is the least time between failed attempts of verbMaintain.
const maintainRetry = 5 * time.Second

// maintain starts verbMaintain once for each adopted task, and for each change of its spec or of the addresses in its
// templates that may need it.
func (w *Worker) maintain(
	ctx context.Context, group *sync.WaitGroup, view *state.View, assigned []converge.Assignment,
) {
	needsIt := func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, c.Reloads) || len(c.PostStart)+len(c.Templates) > 0
	}
	for i := range assigned {
		a, m := &assigned[i], w.memoryOf(assigned[i].ID)
		isRetry := m.Trouble != nil && m.Trouble.Reason.ID == catalog.TaskReload && time.Since(m.Trouble.At) > maintainRetry
		version := a.Task.Spec
		if instances := w.instancesFor(view, a); instances != nil {
			version += manifest.Hash(instances)
		}
		if newest := view.CredentialNeedsOf(&a.Spec).Newest; newest > 0 {
			version += strconv.FormatUint(newest, 10)
		}
		isDue := m.maintainedSpec != version || isRetry
		if !isDue || m.Busy || a.Desired == state.DesiredStop || a.IsRenewalPending(&a.Last) {
			continue
		}
		m.maintainedSpec = version
		if !slices.ContainsFunc(a.Spec.Containers, needsIt) {
			continue
		}
		action := converge.Action{Verb: taskrun.VerbMaintain, Task: a.ID}
		for _, c := range w.containers { // ordered by attempt
			if c.Task == a.ID && c.Phase != converge.Exited && c.Phase != converge.Lost {
				action.Attempt, action.Containers = c.Attempt, append(action.Containers, c.ID)
			}
		}
		if len(action.Containers) > 0 {
			w.startAction(ctx, group, view, a, action)
		}
	}
}

// reportFailedReloads adds to the reports of running tasks that their files are out of date.
func (w *Worker) reportFailedReloads() {
	for id, m := range w.memory {
		if m.Trouble == nil || m.Trouble.Reason.ID != catalog.TaskReload {
			continue
		}
		if report, ok := w.lastReports[id]; ok && report.Reason.ID == "" {
			report.Reason = m.Trouble.Reason
			w.lastReports[id] = report
		}
	}
}
