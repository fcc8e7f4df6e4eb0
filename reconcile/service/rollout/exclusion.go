package rollout

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Exclusion says which old tasks must be gone before a new task starts, because they hold data that
// the two must not share.
type Exclusion int

// The exclusions, narrowest first.
const (
	// ExcludeNone leaves the order to the update policy.
	ExcludeNone Exclusion = iota
	// ExcludeSlot replaces each slot stop-first.
	ExcludeSlot
	// ExcludeService stops the old tasks of all slots before any new task starts.
	ExcludeService
)

// AwaitsData reports whether the task's node delays its start until another task has stopped.
func (t *Task) AwaitsData() bool {
	return t.Desired == state.DesiredRun && t.Report.Phase == state.PhaseWaiting &&
		t.Report.Reason.ID == catalog.TaskDataAwaited
}

// SkipOverlappingSteps ends the canary or blue-green steps that would run old and new tasks on
// exclusive data. Call it before [Hold].
func (in *Input) SkipOverlappingSteps() {
	if in.Exclusion == ExcludeNone || !Canary(in.Service, &in.Target) {
		return
	}
	if in.Target.BlueGreen != nil || (in.Exclusion == ExcludeService && in.Target.Replicas != 1) {
		in.Service.Stage, in.Service.Metrics = len(Steps(&in.Target)), nil
	}
}

// applyExclusion overrides the parts of the update policy that need old and new tasks side by side.
func (m *machine) applyExclusion() {
	if m.in.Exclusion == ExcludeNone {
		return
	}
	m.policy.StartFirst = false
	if m.in.Exclusion != ExcludeService {
		return
	}
	for _, slot := range m.in.Slots {
		for i := range slot.Tasks {
			if t := &slot.Tasks[i]; t.Outdated && slot.Held == nil && !t.Report.HasEnded() {
				m.dataHolder = t
			}
		}
	}
	hasOutdated := func(s Slot) bool { return findTask(s.Tasks, func(t *Task) bool { return t.Outdated }) != nil }
	if slices.ContainsFunc(m.in.Slots, hasOutdated) {
		m.policy.Parallelism, m.policy.Delay, m.spare = 0, 0, len(m.in.Slots)
	}
}
