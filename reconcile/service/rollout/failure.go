package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file detects failed tasks and applies the failure action.

// evaluateFailures records newly failed tasks and applies the failure action.
func (m *machine) evaluateFailures() {
	svc := &m.out.Service
	if !m.isActive() {
		return
	}
	total := 0
	for _, slot := range m.in.Slots {
		if slot.Extra {
			continue
		}
		total++
		if slot.Held != nil { // not part of this rollout
			continue
		}
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			if slot.Away || t.IsUnheard || !t.Current || t.Desired == state.DesiredStop || slices.Contains(svc.Failed, t.ID) {
				continue
			}
			if why, bad := m.checkTask(t); bad {
				svc.Failed = slices.Clone(svc.Failed)
				at, _ := slices.BinarySearch(svc.Failed, t.ID)
				svc.Failed = slices.Insert(svc.Failed, at, t.ID)
				svc.Reason = why
			}
		}
	}
	held := m.failedOnDependency()
	withinRatio := !held && int64(len(svc.Failed))*1e6 <= int64(m.policy.MaxFailures)*int64(total)
	few := len(svc.Failed) == 0 || total == 0 || withinRatio
	action := m.failureAction()
	ignoresFailures := action == manifest.ActionContinue && !held
	goesOn := few && !m.checkAnalysis() || ignoresFailures
	switch {
	case goesOn && !m.checkRolloutDeadline(): // the deadline also applies to failure_action: continue
		return
	case m.awaitsMigration():
		svc.Reason = explainMigration(svc.Reason, m.in.Migrating())
	case m.in.Hold.ID == catalog.SecretStoreExpired: // the failure says nothing about the new version
		svc.Reason = m.in.Hold
		svc.Failed = nil
		svc.Metrics = nil
	case action == manifest.ActionRollback:
		m.out.Rollback = true
		return
	case held:
		svc.Reason.ID = catalog.DependsOnFailed // resumes when the dependency recovers
	}
	m.pause(svc.Reason)
}

// checkRolloutDeadline reports whether the whole rollout is overdue, and sets the service's reason
// if so.
func (m *machine) checkRolloutDeadline() bool {
	svc, limit := &m.out.Service, m.in.Target.RolloutDeadline
	idleCanary := m.canary && m.isScaledToZero()
	if limit == 0 || svc.Step == state.StepRollback || Waits(svc) || idleCanary {
		return false
	}
	if m.isBefore(plan.Later(svc.Started, m.in.Resumed).Add(limit.Std())) {
		return false
	}
	svc.Reason = plan.Reasonf(catalog.RolloutDeadline, "the rollout did not finish within its deadline of %s", limit)
	return true
}

// failedOnDependency reports whether a failed task never started because of a dependency. The
// remaining slots would wait too, so no failure policy continues to them.
func (m *machine) failedOnDependency() bool {
	return slices.ContainsFunc(m.in.Slots, func(slot Slot) bool {
		return !slot.Extra && findTask(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && slices.Contains(m.out.Service.Failed, t.ID) &&
				t.Report.Phase == state.PhaseWaiting && t.Report.Failures == 0 && converge.Gated(t.Report.Reason)
		}) != nil
	})
}

// hasFailedRun reports whether the rollout is paused for a task that was told to run and does not work. A task that was
// prepared before the pause then displaces none that serves.
func (m *machine) hasFailedRun() bool {
	svc := &m.out.Service
	return svc.Step == state.StepPaused && slices.ContainsFunc(m.in.Slots, func(slot Slot) bool {
		cur, _ := splitCurrent(slot.Tasks)
		hasFailed := cur != nil && cur.Desired == state.DesiredRun && slices.Contains(svc.Failed, cur.ID)
		return hasFailed && (!cur.Report.Ready() || HasCrashed(&cur.Report))
	})
}

func (m *machine) failureAction() manifest.FailureAction {
	a := m.policy.FailureAction
	if m.in.Service.Step == state.StepRollback && a == manifest.ActionRollback {
		a = "" // a rollback is never rolled back
	}
	switch {
	case a == manifest.ActionRollback && !m.in.CanRollBack:
		return manifest.ActionPause
	case a != "":
		return a
	case m.in.CanRollBack && !m.in.Migrated && m.in.Service.Step != state.StepRollback:
		return manifest.ActionRollback
	}
	return manifest.ActionPause
}

// isAdopted reports whether a task predates this rollout and was updated in place.
func (m *machine) isAdopted(t *Task) bool { return t.Made.Before(m.in.Service.Started) }

// startOf returns at, or for an adopted task the start of the rollout if that is later.
func (m *machine) startOf(t *Task, at time.Time) time.Time {
	if m.isAdopted(t) && at.Before(m.in.Service.Started) {
		return m.in.Service.Started
	}
	return at
}

// deadlineOf returns when a task must be ready. A prepared task's clock restarts when it is told to
// run.
func (m *machine) deadlineOf(t *Task) time.Time {
	return plan.Later(m.startOf(t, t.Made), m.in.Resumed).Add(m.policy.Deadline.Std() + t.Extension + t.Report.CopyTime.Std())
}

// checkTask reports whether a task has failed: it exited or turned unhealthy before the rollout
// ended, or missed the progress deadline.
func (m *machine) checkTask(t *Task) (state.Reason, bool) {
	if !t.FailAt.IsZero() && !m.isBefore(t.FailAt) {
		return t.blame(t.Report.Reason.ID, ": ").Quote(t.Report.Reason), true
	}
	if m.isRestartedPod(t) {
		return m.checkRestartedPod(t)
	}
	watched := t.Done.IsZero() || m.in.Now.Before(m.startOf(t, t.Done).Add(m.policy.Monitor.Std()))
	if watched || m.canary || m.in.Target.Job() || !m.isAdopted(t) {
		// As in SwarmKit, exit code 0 is a failure for a task that must always run.
		exited := watched && t.Report.Ended.ID == catalog.TaskExited &&
			m.in.Target.Restart.Condition == manifest.RestartAny
		bad := t.Report.Failures > 0 || exited
		if m.in.Target.Job() { // a job may retry
			bad = false
		} else if m.isAdopted(t) { // earlier failures do not count
			isNewlyReady := !t.Done.Before(m.in.Service.Started) // as after a refusal
			bad = t.Report.Health == state.HealthUnhealthy ||
				isNewlyReady && !t.Report.Ready() && t.Report.Ended.ID == catalog.TaskExited && t.Report.ExitCode != 0
		}
		if bad || t.Report.Phase == state.PhaseFailed {
			why := cmp.Or(t.Report.Reason, t.Report.Ended) // the task may already run again
			if why.Message == "" {
				why = state.Reason{ID: catalog.RolloutFailed, Message: fmt.Sprintf("exit code %d", t.Report.ExitCode)}
			}
			if t.Report.Phase == state.PhaseFailed && isExternalCause(why) { // a failed task does not resume by itself
				why.ID = catalog.RolloutFailed
			}
			return t.blame(why.ID, ": ").Quote(why), true
		}
	}
	if (watched || m.canary) && t.Report.MemoryKills > 0 && !m.isAdopted(t) && !m.in.Target.Job() {
		why := converge.MemoryKillsReason(&m.in.Target, &t.Report)
		why.Cause.Task = t.ID
		return why.Restate("%s: %s", t.ID, why.Message), true
	}
	retrying := t.Report.Failures > 0 && t.Report.Phase != state.PhaseComplete && t.Desired == state.DesiredRun
	if m.in.Target.Job() && retrying && m.isOverdue(t) {
		return t.blame(catalog.RolloutDeadline, fmt.Sprintf(" failed %s and did not complete within %s (progressDeadline): ",
			state.Count(t.Report.Failures, "time"), m.policy.Deadline)).Quote(cmp.Or(t.Report.Reason, t.Report.Ended)), true
	}
	if !t.Done.IsZero() {
		return state.Reason{}, false
	}
	awaitsRival := t.Report.Reason.ID == catalog.VolumeInUse
	if t.Desired == state.DesiredRun && !t.Report.Ready() && !m.awaitsImage(t) && !awaitsRival && m.isOverdue(t) {
		why := t.blame(catalog.RolloutDeadline, fmt.Sprintf(" did not become healthy within %s (progressDeadline)", m.policy.Deadline))
		if t.Report.Reason.Message != "" {
			why.Message += ": "
			why = why.Quote(t.Report.Reason)
		}
		why.Cause.Summary = "did not become healthy"
		return why, true
	}
	return state.Reason{}, false
}

// blame returns a reason that is due to the task. Its message is the task's ID followed by rest.
func (t *Task) blame(id, rest string) state.Reason {
	subject, container := t.subject()
	why := state.Reason{ID: id, Message: subject + rest, Cause: converge.Blame(t.ID, t.Report)}
	why.Cause.Container = container
	return why
}
