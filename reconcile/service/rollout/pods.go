package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file lets the containers of a Kubernetes workload restart until the progress deadline. Exiting until a
// dependency is ready is a common way to wait there.

// isRestartedPod reports whether a task is a new pod of which a container has exited. Only pods have a cluster domain,
// so deployed specs need no further field.
func (m *machine) isRestartedPod(t *Task) bool {
	isPod := m.in.Target.DNS.Domain != "" && !m.in.Target.Job()
	return isPod && t.Current && t.Desired == state.DesiredRun && !m.isAdopted(t) && m.isActive() &&
		HasCrashed(&t.Report) && (t.Report.Ended.ID != "" || t.Report.Running()) && t.Report.Phase != state.PhaseFailed
}

// doubtRestartedPods treats a restarted pod as starting until it has been ready for the monitor period, because a
// crash loop is briefly ready each time.
func (m *machine) doubtRestartedPods() {
	isCopy := false
	for i, slot := range m.in.Slots {
		for k := range slot.Tasks {
			t := &slot.Tasks[k]
			end := t.Since.Add(m.policy.Monitor.Std())
			isLooping := t.Report.Reason.ID == catalog.TaskCrashLoop
			if !m.isRestartedPod(t) || !t.Report.Ready() || !m.in.Now.Before(end) && !isLooping {
				continue
			}
			if !isCopy {
				m.in.Slots, isCopy = slices.Clone(m.in.Slots), true
			}
			m.in.Slots[i].Tasks = slices.Clone(m.in.Slots[i].Tasks)
			m.in.Slots[i].Tasks[k].Report.Health = state.HealthStarting
			if m.in.Now.Before(end) {
				m.wakeAt(end)
			}
		}
	}
}

// checkRestartedPod is [machine.checkTask] for a restarted pod.
func (m *machine) checkRestartedPod(t *Task) (state.Reason, bool) {
	if t.Report.Ready() || !m.isOverdue(t) {
		return state.Reason{}, false
	}
	return t.blame(catalog.RolloutDeadline, fmt.Sprintf(" restarted and did not stay ready within %s (progressDeadline): ",
		m.policy.Deadline)).Quote(cmp.Or(t.Report.Reason, t.Report.Ended)), true
}
