package verdict

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file recognizes a deployment that only waits for the end of blue-green's keep.

// remainingKeep returns how long a stack will keep the tasks from before a switch. It is zero unless the new version
// serves all traffic, and nothing else is left to do or waits for the end.
func (f *facts) remainingKeep() (left time.Duration) {
	release := f.view.AppliedRelease(&f.Stack)
	if release == nil || f.status.Down.ID != "" || !f.status.LastErrors.IsZero() {
		return 0
	}
	for _, st := range f.status.Services {
		e, exists := f.view.Services.Get(state.ServiceKey(f.Name, st.Name))
		svc := &e.Value
		isFailureHook := release.Stack.Hooks != nil && release.Stack.Hooks.OnFailure == st.Name
		hasTarget := exists && svc.Target == release.Services[st.Name]
		switch {
		case isFailureHook, st.IsUndoneEarlier, st.Reason.ID == catalog.ServiceStopped:
		case hasTarget && st.Step == state.StepDone && st.Health != status.Progressing:
		case hasTarget && hasSwitched(f.view, svc, st):
			left = max(left, rollout.PausedUntil(*svc, f.view.ServiceSpec(svc.Target)).Sub(f.view.At))
		default:
			return 0
		}
	}
	if left <= 0 || f.isAwaited() {
		return 0
	}
	return left.Round(time.Second)
}

// hasSwitched reports whether the new tasks of a blue-green rollout serve all traffic, and have answered.
func hasSwitched(v *state.View, svc *state.Service, st status.ServiceStatus) bool {
	target := v.ServiceSpec(svc.Target)
	isLastStep := target.BlueGreen != nil && rollout.Canary(*svc, target) && svc.Stage == len(rollout.Steps(target))-1
	isRunning := svc.Step != state.StepPaused && svc.Halted == nil && len(svc.Failed) == 0
	isOtherServing := slices.ContainsFunc(st.Tasks, func(t status.TaskStatus) bool {
		return t.Desired == state.DesiredRun && t.Spec != svc.Target && !slices.Contains(svc.Aside, t.Spec)
	})
	hasTraffic := !isOtherServing && !slices.Contains(svc.Aside, svc.Target) && len(svc.Withheld) == 0
	serves := st.Ready >= st.Desired && st.Down.ID == "" && servesTarget(v, st)
	return isLastStep && isRunning && hasTraffic && serves
}

// isAwaited reports whether the unfinished deployment of another stack is tied to this one, or ordered after it.
func (f *facts) isAwaited() bool {
	if f.Ties != nil && len(f.Ties.Awaits)+len(f.Ties.Follows)+len(f.Ties.Keeps) > 0 {
		return true
	}
	for _, e := range f.view.Stacks.All() {
		other := &e.Value
		release := f.view.AppliedRelease(other)
		isOrdered := release != nil && other.Outcome.Kind == "" && slices.Contains(release.Stack.DependsOn, f.Name)
		isTied := other.Ties != nil && slices.Contains(slices.Concat(other.Ties.Awaits, other.Ties.Follows), f.Name)
		if isOrdered || isTied {
			return true
		}
	}
	return false
}
