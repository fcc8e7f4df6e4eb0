package reconcile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps services stopped while a [state.Hold] covers them.

// applyHolds appends the changes that stop a held service, and reports whether it is held.
func (s *serviceRun) applyHolds(svc *state.Service, target *manifest.Service, item *state.Item) bool {
	holds := deployment.HoldsOn(s.v, s.name, s.service)
	if len(holds) == 0 || s.dry != nil { // a plan shows what happens after the release
		s.resumeAfterHold(svc, target)
		return false
	}
	svc.Hold = state.HoldStopped
	for id, e := range s.v.TasksOf(s.key) {
		if s.isItemFull(*item) {
			break
		}
		t := e.Value
		r, _ := s.v.Reports.Get(id)
		stopping := t.Desired == state.DesiredStop
		at := slices.IndexFunc(holds, func(h state.Hold) bool { return h.Stops(t) })
		switch {
		case !stopping && deployment.IsFinishedRun(s.v, t, r.Value):
		case stopping && r.Value.Phase == state.PhaseGone, s.node(t.Node) == nil:
			*item = append(*item, plan.DeleteTask(s.v, id, e.Version)...)
		case !stopping && at >= 0:
			if target.ContainerFiles == manifest.KeepFiles && !target.Job() && !target.IsGlobal() {
				stoppedOn := map[int]string{}
				maps.Copy(stoppedOn, svc.StoppedOn)
				stoppedOn[t.Slot], svc.StoppedOn = t.Node, stoppedOn
			}
			t.Desired, t.StopWhy = state.DesiredStop, holds[at].Reason
			*item = append(*item, state.Put(id, e.Version, t))
			s.addStep(plan.TaskStep(ActStop, CausePerson, &t, t.StopWhy))
		}
	}
	return true
}

// resumeAfterHold restarts the clock of an interrupted rollout, and tracks the service's return.
func (s *serviceRun) resumeAfterHold(svc *state.Service, target *manifest.Service) {
	if svc.Hold == "" {
		return
	}
	if svc.Hold == state.HoldStopped && deployment.IsRollingOut(svc.Step) {
		svc.Started = s.now.Log
	}
	returned := map[int]bool{}
	for _, e := range s.v.TasksOf(s.key) {
		if e.Value.Desired == state.DesiredRun && (target.Job() || !e.Value.Done.IsZero()) {
			returned[e.Value.Slot] = true
		}
	}
	svc.Hold = state.HoldResuming
	if len(returned) >= nodes.Desired(s.v, s.name, s.index().entry(svc.Target)) {
		svc.Hold, svc.StoppedOn = "", nil
	}
}

// skipsHooks reports whether the service takes its pinned spec without waiting for its turn.
func (s *serviceRun) skipsHooks() bool {
	return s.next.Pinned != nil && !s.isFailureHook(s.service) &&
		slices.ContainsFunc(deployment.HoldsOn(s.v, s.name, s.service), func(h state.Hold) bool { return h.SkipHooks })
}

// stacksWithChangedHolds returns the stacks whose holds, update gates, pending images or standby covers
// changed after an index.
func stacksWithChangedHolds(v *state.View, after uint64) (stacks []string) {
	keys, _ := v.Since(after, "records")
	for _, key := range keys {
		kind, name, _ := strings.Cut(key, "/")
		if kind == string(state.Holds) || kind == string(state.UpdateGates) || kind == string(state.PendingImages) ||
			kind == string(StandbyCovers) {
			stack, _, _ := strings.Cut(name, "/")
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// addHoldStatus shows a deliberate stop as Suspended. The start after it and a refresh that waits for
// a snapshot are Progressing.
func addHoldStatus(v *state.View, st *ServiceStatus) {
	if st.Step != state.StepRollback && images.HasPending(v, st.Stack, st.Name) {
		st.worsen(Progressing)
		st.Step = state.StepUpdating
	}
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
	failing := slices.ContainsFunc(st.Tasks, func(t TaskStatus) bool {
		r := t.Report
		unwell := r.Health == state.HealthUnhealthy || r.Phase == state.PhaseUnknown
		return t.Desired != state.DesiredStop && cmp.Or(r.Failures > 0, r.Retry, unwell, t.Over())
	})
	if svc.Hold != "" && !blocked && !failing && !awaitsStoppedDependency(v, st, svc) {
		st.Health = Progressing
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
	stack, _ := v.Stacks.Get(st.Stack)
	return slices.ContainsFunc(v.ReleaseOf(&stack.Value, st.Name, svc.Target).Stack.DependsOn, func(other string) bool {
		for range state.Holds.Below(v, other+"/") {
			return true
		}
		return false
	})
}
