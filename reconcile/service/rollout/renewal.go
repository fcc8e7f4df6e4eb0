package rollout

import (
	"cmp"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file lets a rollout follow the containers that an update replaces inside a running task, as if they were a new task.

// ShowRenewal changes the task and its report so that they describe only those containers, until the rollout is done.
func (t *Task) ShowRenewal(svc *state.Service) {
	isPending := t.IsRenewalPending(&t.Report)
	isOver := (svc.Step == state.StepDone || t.Spec != svc.Target) && !isPending
	if len(t.Renewing) == 0 || isOver || t.NeedsTask() {
		return
	}
	if t.Done.Before(t.Made) {
		t.FirstDone, t.Done = t.Done, time.Time{}
	}
	r := &t.Report
	r.Failures, r.Ended, r.MemoryKills = 0, state.Reason{}, 0
	if isPreparing := r.Reason.ID == catalog.ImagePulling || r.Reason.ID == catalog.TaskPreparing; r.Running() && !isPreparing {
		r.Reason = state.Reason{}
	}
	for _, name := range t.Renewing {
		own := t.RenewedOf(r, name)
		r.Failures += own.Failures
		if own.Reason.ID != "" {
			r.Reason = own.Reason
			r.Reason.Cause.Container = name
		}
		if own.Health != state.HealthHealthy && r.Running() {
			r.Health = state.HealthStarting
		}
	}
	if isPending {
		r.Phase, r.Health = state.PhasePulling, state.HealthUnknown
	}
}

// NeedsTask reports whether the node has declined to replace a container by itself.
func (t *Task) NeedsTask() bool {
	for _, name := range t.Renewing {
		if t.RenewedOf(&t.Report, name).NeedsTask {
			return true
		}
	}
	return false
}

// Stored returns the task without the changes of [Task.ShowRenewal].
func (t *Task) Stored() state.Task {
	stored := t.Task
	stored.Done = cmp.Or(t.Done, t.FirstDone)
	return stored
}

// subject names the task, or the joined services of its update.
func (t *Task) subject() (text, container string) {
	if len(t.Renewing) == 0 || !t.Current {
		return t.ID, ""
	}
	container = t.Report.Reason.Cause.Container
	return cmp.Or(container, strings.Join(t.Renewing, " or ")) + " in " + t.ID, cmp.Or(container, t.Renewing[0])
}
