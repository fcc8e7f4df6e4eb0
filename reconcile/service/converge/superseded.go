package converge

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HasBegun reports whether the report shows that the task got past its preparation.
func HasBegun(r state.Report) bool {
	switch r.Phase {
	case state.PhasePending, state.PhasePulling, state.PhaseCreated:
		return r.Ended.ID != ""
	case state.PhaseWaiting:
		return r.Ended.ID != "" || r.Reason.ID == catalog.TaskInit || r.Reason.ID == catalog.TaskOrder
	}
	return true
}

// gateOfRevision is the part of [Gate] that keeps a task of a superseded revision from starting. The leader may
// replace such a task much later, for example after a dependency was updated or a hook has run.
func gateOfRevision(v *state.View, t state.Task, spec *manifest.Service, report reportFunc) state.Reason {
	if !t.Done.IsZero() || t.Why.ID == catalog.TaskCredentials || !isSuperseded(v, t, spec) {
		return state.Reason{}
	}
	// An agent that has just started has no observation of its own.
	if stored, _ := v.Reports.Get(t.ID); HasBegun(stored.Value) || HasBegun(report(t)) {
		return state.Reason{}
	}
	if v.Stacks.Ref(t.Stack).Value.Applied.Revision == t.Revision && v.Services.Ref(t.Key()).Value.Bad == "" {
		return plan.Reasonf(catalog.TaskSuperseded, "will be replaced, because a secret or variable has changed")
	}
	return plan.Reasonf(catalog.TaskSuperseded, "will not start, because %s no longer applies", t.Revision)
}

// isSuperseded reports whether neither the applied release nor the repair of a deployed service needs a task's spec.
func isSuperseded(v *state.View, t state.Task, spec *manifest.Service) bool {
	stack, entry := v.Stacks.Ref(t.Stack), v.Services.Ref(t.Key())
	if stack == nil || entry == nil {
		return false
	}
	release, svc := v.AppliedRelease(&stack.Value), &entry.Value
	if release == nil {
		return false
	}
	fits := func(hash string) bool { // the task needs at most a change in place
		other := v.Specs.Ref(hash)
		return hash == t.Spec || other != nil && manifest.EffectOf(spec, &other.Value.Service) != manifest.Replace
	}
	want := release.Services[t.Service]
	switch {
	case fits(want) && (svc.Bad != want || fits(svc.Target)):
		return false
	case spec.Job(): // until its turn comes, a job runs its deployed version on schedule and on request
		return want == "" || !fits(svc.Target) || spec.Schedule == nil && t.Request == ""
	case (want == "" || stack.Value.Wanted.Removal()) && isReturning(v, &stack.Value, t):
		return false
	case svc.Stable == "":
		return true
	case want == "" && release.Stack.PruneOff && fits(svc.Target): // no later spec will come
		return false
	}
	target := v.Specs.Ref(svc.Target)
	isHeldBack := target != nil && t.Slot <= target.Value.Service.Partition
	// A slot that has stopped its old task must not stay empty until a hook succeeds.
	fillsSlot := want != "" && fits(svc.Target) && isAloneInSlot(v, t)
	return !isHeldBack && !fillsSlot && !fits(svc.Stable)
}

// isReturning reports whether a task belongs to a service that has left Git, and serves again for a failed successor.
func isReturning(v *state.View, stack *state.Stack, t state.Task) bool {
	isKeeping := stack.Ties != nil && !stack.Ties.IsReleased
	return isKeeping && lookup.Release(v, stack.Stable).Services[t.Service] == t.Spec
}

// isAloneInSlot reports whether no other task of the slot is to run.
func isAloneInSlot(v *state.View, t state.Task) bool {
	for id, other := range v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		node := v.Nodes.Ref(other.Value.Node)
		if id != t.ID && other.Value.Desired == state.DesiredRun && node != nil && node.Value.Gone == nil {
			return false
		}
	}
	return true
}
