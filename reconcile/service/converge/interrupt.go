package converge

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file ends an attempt because root has stopped or restarted its service on the node. That is no failure.

var interruptedReason = state.Reason{ID: catalog.TaskRestart, Message: "was stopped by a command on its node"}

// StopLocally ends the task's attempt, and keeps the next one from starting. A job that has finished stays as it is.
func (a *Assignment) StopLocally(m *Memory, containers []Container, stop state.LocalStop) {
	a.Gate = stop.Reason()
	for _, c := range containers {
		if c.Task == a.ID && (c.isLive() || c.Phase == Exited && !a.Spec.Job()) {
			m.Interrupted = max(m.Interrupted, c.Attempt)
		}
	}
}

// AwaitsReplacement reports whether a task could run again, although its service has a target that needs a new task.
// The end of a local stop does not resume such a task, because its data may have been migrated meanwhile.
func AwaitsReplacement(v *state.View, t *state.Task) bool {
	spec := v.FindSpec(t.Spec)
	target := v.FindSpec(lookup.Service(v, t.Key()).Target)
	mayRun := t.Desired != state.DesiredStop && !IsOneOff(t) && !lookup.Report(v, t.ID).HasEnded()
	return mayRun && spec != nil && target != nil && manifest.EffectOf(spec, target) == manifest.Replace
}

// planInterruption stops the attempt, and then creates the next one.
func (p *taskPlanner) planInterruption(rep state.Report, attempt int) state.Report {
	rep.Reason = interruptedReason
	rep.Ended = interruptedReason
	if p.isAnyRunning() {
		rep.Phase = state.PhaseRunning
		rep.Health = state.HealthUnready
		if !p.isBackingOff() {
			p.stopRemaining()
		}
		return rep
	}
	rep.Phase = state.PhaseWaiting
	return p.planCreate(rep, attempt+1, 0, p.cur[0].Failures)
}
