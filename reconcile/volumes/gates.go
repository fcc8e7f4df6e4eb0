package volumes

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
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
	// HasRun is set if a container of the task has started before.
	HasRun bool
}

// DataGates returns, by task ID, why tasks of one node must not start: another task of the same service holds their
// exclusive data, or [change.RivalTarget] applies. Of two tasks that could both start, the older one may.
func DataGates(v *state.View, tasks []LocalTask) map[string]state.Reason {
	var gates map[string]state.Reason
	for _, t := range tasks {
		if t.Active || t.Task.Desired != state.DesiredRun {
			continue
		}
		if why := cmp.Or(gateInService(v, t, tasks), gateOfRival(v, t, tasks)); why.ID != "" {
			if gates == nil {
				gates = map[string]state.Reason{}
			}
			gates[t.Task.ID] = why
		}
	}
	return gates
}

func (t LocalTask) mayStart() bool { return t.Task.Desired == state.DesiredRun && !t.Ended }

func (t LocalTask) isSibling(other LocalTask) bool {
	return other.Task.Stack == t.Task.Stack && other.Task.Service == t.Task.Service && other.Task.ID != t.Task.ID
}

func gateInService(v *state.View, t LocalTask, tasks []LocalTask) state.Reason {
	for _, other := range tasks {
		if holds := other.Active || other.Task.Gen < t.Task.Gen && other.mayStart(); !holds || !t.isSibling(other) {
			continue
		}
		if target, ok := dataConflict(v, other, t); ok {
			return plan.Reasonf(catalog.TaskDataAwaited, "waiting for %s to release %s", other.Task.ID, target)
		}
	}
	return state.Reason{}
}

// isNewcomer reports whether a task has never run, and fills an empty slot of a service that is not on the node.
func (t LocalTask) isNewcomer(tasks []LocalTask) bool {
	fillsEmptySlot := t.Task.Why.ID == catalog.TaskMissing && t.Task.Backup == ""
	return fillsEmptySlot && !t.Active && !t.HasRun && t.Task.Done.IsZero() && !slices.ContainsFunc(tasks, t.isSibling)
}

// gateOfRival holds only a newcomer, so that a reboot starts all that ran. A task that is down keeps its claim, and
// so does a prepared successor.
func gateOfRival(v *state.View, t LocalTask, tasks []LocalTask) state.Reason {
	if !t.isNewcomer(tasks) {
		return state.Reason{}
	}
	for _, other := range tasks {
		target := change.RivalTarget(v, t.Task, other.Task)
		if target == "" {
			continue
		}
		isOlder := cmp.Or(other.Task.Made.Compare(t.Task.Made), cmp.Compare(other.Task.ID, t.Task.ID)) < 0
		hasClaim := other.Task.Desired != state.DesiredStop && !other.Ended && !other.isNewcomer(tasks)
		if other.Active || hasClaim || other.mayStart() && isOlder {
			return ExplainRival(other.Task, target)
		}
	}
	return state.Reason{}
}

// FindRival returns a task that keeps a service without running tasks from its data, and the path of that data.
func FindRival(v *state.View, stack, service string) (*state.Task, string) {
	key := state.ServiceKey(stack, service)
	for _, e := range v.TasksOf(key) {
		if e.Value.Desired == state.DesiredRun {
			return nil, ""
		}
	}
	svc, _ := v.Services.Get(key)
	for _, e := range v.Tasks.All() {
		next := state.Task{Stack: stack, Service: service, Spec: svc.Value.Target, Node: e.Value.Node}
		if target := change.RivalTarget(v, &next, &e.Value); target != "" && e.Value.Desired == state.DesiredRun {
			return &e.Value, target
		}
	}
	return nil, ""
}

// ExplainRival says why a task waits for another one.
func ExplainRival(other *state.Task, target string) state.Reason {
	return plan.Reasonf(catalog.VolumeInUse, "%s now uses the data mounted at %s", other.Key(), target).
		Advise("run `gitopsctl stop %s` to return the data to this service, and keep it stopped: two writers damage data",
			other.Key())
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
	e.Add(v, data.Mounts(stack, old.Spec, old.Volumes), data.Mounts(stack, next.Spec, next.Volumes), next.Spec)
	if sameSlot {
		return e.Mount.Target, e.Scope != rollout.ExcludeNone
	}
	// Before format 5 the leader cannot know that it has to stop the other slots.
	if e.Scope != rollout.ExcludeService || v.Format < state.DataSafetyFormat {
		return "", false
	}
	return e.Mount.Target, restarted || manifest.EffectOf(old.Spec, next.Spec) == manifest.Replace
}
