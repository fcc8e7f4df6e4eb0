package volumes

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the old and new tasks of a service from holding exclusive data at the same time.
//
// Data is exclusive if it is an anonymous volume or a writable mount on a path that the image
// declares as VOLUME. The leader updates such a service stop-first. It learns the VOLUME paths from
// task reports, which is too late if only the new image declares them. Each node therefore also
// delays the start of a conflicting task ([DataGates]), and the leader then stops the old one.

// LocalTask is a task as its own node observes it.
type LocalTask struct {
	Task *state.Task
	Spec *manifest.Service
	// Volumes has the form of [state.Report.Volumes]. It must be known before the task starts.
	Volumes map[string][]string
	// Active is set while a container of the task runs or is paused, or an action is in flight.
	Active bool
	// Ended is set if the task is complete, failed or gone.
	Ended bool
}

// DataGates returns, by task ID, why tasks of one node must not start: another task of the same
// service holds their exclusive data. Of two tasks that could both start, the older one may.
func DataGates(v *state.View, tasks []LocalTask) map[string]state.Reason {
	var gates map[string]state.Reason
	for _, t := range tasks {
		if t.Active || t.Task.Desired != state.DesiredRun {
			continue
		}
		for _, other := range tasks {
			sameService := other.Task.Stack == t.Task.Stack && other.Task.Service == t.Task.Service
			hasPrecedence := other.Task.Gen < t.Task.Gen && other.Task.Desired == state.DesiredRun && !other.Ended
			if holds := other.Active || hasPrecedence; !sameService || !holds {
				continue
			}
			if target, ok := dataConflict(v, other, t); ok {
				if gates == nil {
					gates = map[string]state.Reason{}
				}
				gates[t.Task.ID] = plan.Reasonf(catalog.TaskDataAwaited, "waiting for %s to release %s",
					other.Task.ID, target)
				break
			}
		}
	}
	return gates
}

// dataConflict returns the container path of data that two tasks of a service must not share.
func dataConflict(v *state.View, old, next LocalTask) (string, bool) {
	if old.Task.Gen > next.Task.Gen {
		old, next = next, old
	}
	sameSlot := old.Task.Slot == next.Task.Slot
	restarted := old.Task.Restart != next.Task.Restart
	sameVersion := old.Task.Spec == next.Task.Spec && !restarted
	if next.Spec.ShareData || (sameVersion && !sameSlot) {
		return "", false
	}
	var e data.Exclusion
	stack := data.StackOfTask(v, next.Task)
	e.Add(data.Mounts(stack, old.Spec, old.Volumes), data.Mounts(stack, next.Spec, next.Volumes), next.Spec)
	if sameSlot {
		return e.Mount.Target, e.Scope != rollout.ExcludeNone
	}
	// Before format 5 the leader cannot know that it has to stop the other slots.
	if e.Scope != rollout.ExcludeService || v.Format < state.DataSafetyFormat {
		return "", false
	}
	return e.Mount.Target, restarted || manifest.EffectOf(old.Spec, next.Spec) == manifest.Replace
}
