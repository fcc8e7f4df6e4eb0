package status

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/retry"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// addHoldStatus shows a deliberate stop as Suspended. The start after it is Progressing.
func addHoldStatus(v *state.View, st *ServiceStatus) {
	if holds := deployment.HoldsOn(v, st.Stack, st.Name); len(holds) > 0 {
		st.Health, st.Reason = Suspended, holds[0].Reason
		return
	}
	if st.Health == Healthy {
		return
	}
	e, _ := v.Services.Get(state.ServiceKey(st.Stack, st.Name))
	svc := e.Value
	if svc.Hold != "" && rollout.Awaits(svc.Reason) && st.Ready < st.Desired { // its tasks were stopped on a lost node
		st.worsen(Degraded)
	}
	if st.Health != Degraded && st.Health != Missing {
		return
	}
	blocked := svc.Step == state.StepPaused || plan.IsUnschedulable(svc.Reason) || rollout.Awaits(svc.Reason)
	if svc.Hold != "" && !blocked && !hasFailingTask(v, st, &svc) && !awaitsStoppedDependency(v, st, svc) {
		st.Health = Progressing
	}
}

// hasFailingTask reports whether a task that should run has failed, or has not become ready in time.
func hasFailingTask(v *state.View, st *ServiceStatus, svc *state.Service) bool {
	return slices.ContainsFunc(st.Tasks, func(t TaskStatus) bool {
		r := t.Report
		unwell := r.Health == state.HealthUnhealthy || r.Phase == state.PhaseUnknown
		deadline := v.ServiceSpec(t.Spec).Update.Deadline.Std()
		isOverdue := r.Running() && !r.Ready() && svc.Step == state.StepDone && v.At.Sub(t.Since) > deadline
		return t.Desired != state.DesiredStop && cmp.Or(r.Failures > 0, r.Retry, unwell, t.Over(), isOverdue)
	})
}

// addRepeatStatus shows a service as updating while its retry has yet to start.
func addRepeatStatus(v *state.View, s *state.Stack, st *ServiceStatus, wanted string) {
	if !st.IsUndoneEarlier {
		return
	}
	svc := lookup.Service(v, state.ServiceKey(s.Name, st.Name))
	st.IsUndoneEarlier = svc.Target != wanted && !retry.IsUnderWay(s, st.Name, wanted, svc)
	isDue := !st.IsUndoneEarlier && svc.Target != wanted
	if isDue && deployment.IsOpen(s) && st.Step == state.StepDone {
		st.worsen(Progressing)
		st.Step = state.StepUpdating
	}
}

// addTrialStatus shows the failing answer that keeps traffic from a new task.
func addTrialStatus(v *state.View, st *ServiceStatus) {
	if st.Step != state.StepUpdating {
		return
	}
	for _, e := range state.Sites.Below(v, st.Stack+"/") {
		trial := &e.Value
		at := slices.IndexFunc(st.Tasks, func(t TaskStatus) bool { return t.ID == trial.Task && t.Report.Ready() })
		if trial.IsTrial && trial.Grade == state.SiteFailing && at >= 0 {
			why := plan.Reasonf(catalog.TaskStarting, "gets no traffic yet: %s", answers.Describe(trial, st.Stack).Message)
			if trial.Answer.IsSilence() { // as every program does for a moment
				why.Message = "is starting, and gets traffic once " + trial.URL + " answers"
			}
			st.Tasks[at].Report.Health = state.HealthStarting
			st.Tasks[at].Report.Reason = why
			st.Reason = cmp.Or(st.Reason, why.Restate("task %d %s", st.Tasks[at].Slot, why.Message))
		}
	}
}

// awaitsStoppedDependency reports whether a task cannot start because something that it depends on is still held.
func awaitsStoppedDependency(v *state.View, st *ServiceStatus, svc state.Service) bool {
	spec := v.Specs.Ref(svc.Target)
	isGated := func(t TaskStatus) bool { return t.Desired != state.DesiredStop && converge.Gated(t.Report.Reason) }
	if spec == nil || !slices.ContainsFunc(st.Tasks, isGated) {
		return false
	}
	isHeld := func(dep manifest.Dependency) bool { return len(deployment.HoldsOn(v, st.Stack, dep.Service)) > 0 }
	if slices.ContainsFunc(spec.Value.Service.DependsOn, isHeld) {
		return true
	}
	stack := lookup.Stack(v, st.Stack)
	return slices.ContainsFunc(v.ReleaseOf(stack, st.Name, svc.Target).Stack.DependsOn, func(other string) bool {
		for range state.Holds.Below(v, other+"/") {
			return true
		}
		return false
	})
}

// addUndoneStatus shows a job as Degraded while a failover may have undone its last run.
func addUndoneStatus(v *state.View, st *ServiceStatus) {
	if v.Records.Len() == 0 {
		return
	}
	key := state.ServiceKey(st.Stack, st.Name)
	if e, ok := volumes.UndoneJobs.Get(v, key); ok && e.Value.IsLatestRun(v, key) && st.Health == Healthy {
		st.worsen(Degraded)
		st.Reason = e.Value.Reason
	}
}

// ExpireLeases corrects the statuses of a node that has had no leader for some time, and so cannot report to the log.
// It has killed its own exclusive tasks, and cannot know about the others.
func ExpireLeases(v *state.View, stacks []StackStatus, self string, leaderless time.Duration) {
	if leaderless <= lease.LeaseTime+lease.KillTime {
		return
	}
	for i := range stacks {
		for j := range stacks[i].Services {
			svc := &stacks[i].Services[j]
			for k := range svc.Tasks {
				t := &svc.Tasks[k]
				if !t.Report.Running() || t.Desired != state.DesiredRun || !lease.IsExclusive(v, t.Spec) {
					continue
				}
				if t.Report.Ready() {
					svc.Ready = max(0, svc.Ready-1)
				}
				t.Report = nodes.WithUnknownPhase(t.Report,
					plan.Reasonf(catalog.TaskLease, "state unknown: %s kills it unless it reaches a leader", t.NodeName))
				if t.Node == self {
					t.Report.Phase, t.Report.Reason = state.PhaseWaiting, plan.Reasonf(catalog.TaskLease,
						"%s has killed it, because its lease ended without a leader; it waits for one", t.NodeName)
				}
				svc.worsen(Degraded)
				svc.Reason = t.Report.Reason
				stacks[i].Health, stacks[i].Ready = worse(stacks[i].Health, Degraded), false
			}
		}
	}
}
