// Package rollout is the state machine that moves one service from one spec to the next.
//
// The caller describes each [Slot] and calls [Next], which returns the [Move] list, the service's
// new state and a wake time. Next is pure and performs nothing.
//
// update_config and rollback_config follow Swarm: parallelism counts slots, delay follows each
// slot, monitor starts when a task is healthy, and max_failure_ratio is a share of the slots.
// Unlike in Swarm, every wait has a deadline, stop-first prepares the new task before stopping the
// old one, exclusive data overrides the order ([Exclusion]), and the default failure action is
// rollback unless a new image has run on local data.
//
// A rollout that is blocked by a stalled dependency, by policy or by a lost node pauses, and
// resumes when the cause is gone.
package rollout

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Task is a task with its latest report.
type Task struct {
	state.Task
	Version uint64
	Report  state.Report
	Since   time.Time // log time of the report
	// Current is set if the task needs no replacement to match the target, or the spec on which its
	// slot is held.
	Current bool
	// Gate is why a task that has not started could not start now.
	Gate state.Reason
	// TakesOver is set if running the task stops a serving task of a removed service.
	TakesOver bool
	// Displaced tasks can't stay on their node.
	Displaced bool
	// Alone marks an exclusive task. Its replacement starts only after it is gone.
	Alone bool
	// Limit overrides the target's time to stop.
	Limit time.Duration
	// Outdated is set if a new spec or a restart requires the task to be replaced.
	Outdated bool
	// FailAt, if set, is when a task that is not ready fails with the reason of its report, before its progress deadline.
	FailAt time.Time
	// Extension is added to the task's progress deadline.
	Extension time.Duration
	// IsUnheard is set while the task's node is silent but not lost yet. The task neither serves nor fails.
	IsUnheard bool
	// HasOldValues marks a task of the stable version that a [Rotation] is to replace for new secrets.
	HasOldValues bool
	// FirstDone is the stored Done, if [Task.ShowRenewal] has cleared that.
	FirstDone time.Time
}

// Slot is one replica of the service with its tasks, oldest first. It has several during a
// replacement.
type Slot struct {
	Number int
	Tasks  []Task
	// Extra slots exceed the replica count. Their tasks are stopped.
	Extra bool
	// Away slots wait for a lost node. The rollout handles all other slots first, unless they are members.
	Away bool
	// Lost slots have no task because its node is gone.
	Lost bool
	// LostSpec is the spec of the oldest task that such a slot had.
	LostSpec string
	// Behind is another service's stopping task that the slot's newest task waits for, or nil.
	Behind *Task
	// Held is the spec that a canary ([Hold]) or a partition ([Keep]) keeps the slot on, or nil.
	Held *state.Kept
}

// Input is everything that [Next] reads.
type Input struct {
	Target  manifest.Service
	Service state.Service // as recorded
	Slots   []Slot        // by number
	// Hold, if set, prevents replacing running tasks. Missing tasks are still created. The IDs
	// [catalog.DependsOnFailed] and [catalog.PolicyDenied] also pause the rollout.
	Hold state.Reason
	// Gate is why a new task of an update could not start now.
	Gate state.Reason
	// MayRunStable reports whether a slot may get the deployed version while the update waits. It is nil unless the
	// service can roll back. It reads the whole stack, so it is called last.
	MayRunStable func(slot int) bool
	// Away explains the slots that are Away.
	Away state.Reason
	// HasStaleMember is set while the report of a member may be from before the loss of its node.
	HasStaleMember bool
	// Unplaced is set if the rollout is paused because no node fit. Placement is retried.
	Unplaced bool
	// CanRollBack is set if a different stable spec may run again.
	CanRollBack bool
	// InPlace is set if the stable spec and the target differ only in fields that need no restart.
	InPlace bool
	// Dry requests all moves without waiting for stopping tasks.
	Dry bool
	Now time.Time // log time
	// Resumed is [plan.Now.Resumed].
	Resumed time.Time
	// Exclusion says which old tasks must be gone before a new task starts.
	Exclusion Exclusion
	// Migrated makes pause the default failure action, because a new image has run on local data.
	Migrated bool
	// Migrating describes the data that a task of the target may be migrating now. A failure then pauses the rollout
	// until that task is ready or has crashed, unless the failure action is set to rollback.
	// It may be nil. It reads the whole stack, so it is called only after a failure.
	Migrating func() string
	// ProvenAt is the earliest time at which a paused update that has crashed may complete.
	ProvenAt time.Time
	// CalleesUp has no effect.
	CalleesUp func() time.Time
}

// Verb is what to do with a slot or a task.
type Verb string

// The verbs.
const (
	Make Verb = "make" // a new task in Slot, to be run at once, or only made ready
	Run  Verb = "run"  // let a ready task run
	Done Verb = "done" // record that the task became ready
	Stop Verb = "stop"
)

// Move is one thing to do.
type Move struct {
	Verb  Verb
	Slot  int
	Task  string      // Run, Done, Stop
	Ready bool        // Make: pull and create only
	Held  *state.Kept // Make: use this spec instead of the target
	Why   state.Reason
}

// Output is the result of [Next].
type Output struct {
	Moves   []Move
	Service state.Service // as it should be recorded now; equal to the input's when nothing changed
	// Rollback asks for the stable spec to become the target; the reason is in Service.Reason.
	Rollback bool
	// Ended says that the rollout ended now: Service.Step is StepDone or StepPaused.
	Ended bool
	Wake  time.Time // when to call Next again; zero if only a change matters
}

// Reasons that rollouts give. `gitopsctl explain` has a paragraph for each.
const (
	ReasonUpdate = "task.update"
	ReasonScale  = "task.scale"
)

// Awaits reports whether a reason means waiting for a lost node or for a lease to expire.
func Awaits(why state.Reason) bool { return why.Is(catalog.ClassNode) }

// Next returns the next moves of a rollout.
func Next(in Input) Output {
	in.Service = resumeAfterMigration(in)
	in.Service = resumeAfterRefusal(in)
	in.Service = trackDependencyWait(in, resumeIfUnblocked(in))
	if in.Service.Reason.ID == catalog.TaskLeavingAwaited && in.Service.Step != state.StepPaused { // derived again below
		in.Service.Reason = state.Reason{}
	}
	m := machine{
		in:     in,
		out:    Output{Service: in.Service},
		policy: in.Target.Update,
		spare:  SpareOfPlaced(&in.Service, &in.Target, in.Slots),
	}
	if in.Service.Step == state.StepRollback {
		m.policy = in.Target.Rollback
		// blue-green also rolls back side by side
		m.policy.StartFirst = m.policy.StartFirst || in.Target.BlueGreen != nil
	}
	alone := slices.ContainsFunc(in.Slots, func(s Slot) bool {
		return findTask(s.Tasks, func(t *Task) bool { return t.Alone && t.Desired != state.DesiredStop }) != nil
	})
	if alone && in.Target.BlueGreen != nil { // exclusive tasks cannot overlap
		m.out.Service.Stage = len(Steps(&in.Target))
	}
	if alone || in.Target.Single() {
		m.policy.StartFirst = false
	}
	if in.Target.Stateful {
		m.policy.Parallelism = 1
	}
	if in.Target.Job() { // a new run replaces all tasks at once, as in Swarm
		m.policy.StartFirst, m.policy.Parallelism, m.policy.Delay = false, 0, 0
	}
	m.applyExclusion()
	m.doubtRestartedPods()
	m.canary = m.isInStep()
	if m.blueGreen = m.canary && in.Target.BlueGreen != nil; m.blueGreen {
		m.policy.StartFirst, m.policy.Parallelism, m.policy.Delay = true, 0, 0
	}
	m.evaluateFailures()
	if m.out.Rollback {
		return m.out
	}
	m.planMoves()
	m.updateStep()
	m.updateIdleSpecs()
	return m.out
}

// isExternalCause reports whether a reason can only be resolved outside this rollout.
func isExternalCause(why state.Reason) bool { return why.Is(catalog.ClassResumes) }

// Spare returns how many more slots the disruption budget lets stop serving, or a large number
// without a budget. Tasks of the specs in aside do not count as serving.
func Spare(target *manifest.Service, slots []Slot, aside []string) int {
	if target.Disruption == (manifest.Disruption{}) {
		return 1 << 30
	}
	total, serve := 0, 0
	for _, slot := range slots {
		if !slot.Extra {
			total++
		}
		if !slot.Extra && findTask(slot.Tasks, func(t *Task) bool {
			return isServing(t) && !slices.Contains(aside, t.Spec)
		}) != nil {
			serve++
		}
	}
	return serve - min(target.Disruption.Least(total), total)
}

// SpareOfPlaced is [Spare] for the slots that have had a task, including any that are missing from slots.
func SpareOfPlaced(svc *state.Service, target *manifest.Service, slots []Slot) int {
	if svc.Placed == 0 {
		return Spare(target, slots, svc.Aside)
	}
	placed := make([]Slot, svc.Placed)
	for _, slot := range slots {
		if slot.Number >= 1 && slot.Number <= svc.Placed {
			placed[slot.Number-1] = slot
		}
	}
	return Spare(target, placed, svc.Aside)
}

// anyServing reports whether any of the tasks is running and ready.
func anyServing(tasks []Task) bool { return findTask(tasks, isServing) != nil }

// mayServe is like anyServing, but includes a task whose node is silent: it keeps running while its agent restarts.
func mayServe(tasks []Task) bool {
	return findTask(tasks, func(t *Task) bool { return isServing(t) || t.IsUnheard && t.Desired == state.DesiredRun }) != nil
}

func isServing(t *Task) bool { return t.Desired == state.DesiredRun && t.Report.Ready() }

// findTask returns the first matching task, or nil. Unlike slices.IndexFunc, it does not copy the
// tasks.
func findTask(tasks []Task, is func(*Task) bool) *Task {
	for i := range tasks {
		if is(&tasks[i]) {
			return &tasks[i]
		}
	}
	return nil
}

// resumeIfUnblocked returns the service, resumed if the external cause of its pause is gone.
func resumeIfUnblocked(in Input) state.Service {
	svc := in.Service
	waits := isExternalCause(in.Hold) || gateReason(in.Slots, converge.Gated).ID != "" ||
		slices.ContainsFunc(in.Slots, func(slot Slot) bool {
			cur, _ := splitCurrent(slot.Tasks)
			return cur != nil && cur.Desired == state.DesiredReady && cur.Gate.ID != "" &&
				(cur.TakesOver || mayServe(slot.Tasks))
		})
	if svc.Reason.ID == catalog.DependsOnFailed && in.Hold.ID != catalog.ReasonDependsOn { // otherwise it is being repaired
		waits = waits || in.Gate.ID != ""
	}
	if svc.Reason.ID == catalog.RolloutDisruption {
		waits = SpareOfPlaced(&in.Service, &in.Target, in.Slots) <= 0 || unreadyMember(&in) != nil
	}
	if svc.Reason.ID == catalog.TaskLeavingAwaited {
		waits = slices.ContainsFunc(in.Slots, func(slot Slot) bool {
			cur, _ := splitCurrent(slot.Tasks)
			return !slot.Extra && !slot.Away && cur == nil && Full(slot.Tasks)
		})
	}
	if svc.Reason.ID == catalog.ImageRegistry {
		waits = slices.ContainsFunc(in.Slots, awaitsRegistry) && mayAwaitImages(&in)
	}
	if Awaits(svc.Reason) { // any other cause is derived again
		waits = hasUnreachedSlot(in.Slots) || lostMembers(&in) > 0 || in.HasStaleMember
	}
	if svc.Step != state.StepPaused || !isExternalCause(svc.Reason) || waits {
		return svc
	}
	var why state.Reason
	if svc.Bad != "" { // the pause overwrote the original cause
		why = plan.Reasonf(catalog.RolloutFailed, "%s failed, and its rollback was delayed", svc.BadRevision)
	}
	transition.Resume(&svc, why, in.Now)
	return svc
}

// trackDependencyWait sets the service's reason while it waits for a dependency to update, and
// restarts the rollout's clock afterwards.
func trackDependencyWait(in Input, svc state.Service) state.Service {
	begun := slices.ContainsFunc(in.Slots, func(slot Slot) bool {
		cur, _ := splitCurrent(slot.Tasks)
		return !slot.Extra && slot.Held == nil && cur != nil
	})
	waits := svc.Step == state.StepUpdating && in.Hold.ID == catalog.ReasonDependsOn && !begun
	switch {
	case waits && svc.Reason.ID == "":
		svc.Reason = in.Hold
	case !waits && Waits(&svc):
		svc.Reason = state.Reason{}
		if !begun {
			svc.Started = in.Now
		}
	}
	return svc
}

// Waits reports whether a rollout has not started because a dependency is updating. Its deadline
// does not run meanwhile.
func Waits(svc *state.Service) bool { return svc.Reason.ID == catalog.ReasonDependsOn }

// hasUnreachedSlot reports whether a slot on a lost node has not been updated.
func hasUnreachedSlot(slots []Slot) bool {
	return slices.ContainsFunc(slots, func(slot Slot) bool {
		cur, old := splitCurrent(slot.Tasks)
		notUpdated := cur == nil || cur.Done.IsZero() || len(old) > 0
		return slot.Lost || slot.Away && notUpdated
	})
}

// gateReason returns the first matching reason for which a node delays a new task.
func gateReason(slots []Slot, kind func(state.Reason) bool) state.Reason {
	for _, slot := range slots {
		if t := findTask(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && t.Report.Phase == state.PhaseWaiting &&
				kind(t.Report.Reason) && t.Report.Reason.ID != catalog.ImageRegistry
		}); t != nil {
			return t.Report.Reason
		}
	}
	return state.Reason{}
}

type machine struct {
	in        Input
	out       Output
	policy    manifest.UpdatePolicy
	canary    bool // a canary or blue-green step is in progress
	blueGreen bool // the new tasks of a blue-green rollout run beside the old ones

	dataHolder *Task // an outdated task in any slot that new tasks must wait for

	spare   int          // slots that may stop serving, by the service's disruption budget
	needed  []int        // extra slots that serve until others do
	blocked state.Reason // set if a slot waited too long for the budget or a stopping task

	busy     int // slots that are being replaced, or were less than the delay ago
	outdated int // slots without a current task
	queued   int // outdated slots that wait for a lower slot
	unready  int // slots whose task is not ready
	lost     int // slots whose new task failed while the old one is still there
	broken   int // slots whose only task failed or stayed unready past its deadline
}

func (m *machine) wakeAt(at time.Time) {
	m.out.Wake = plan.Earlier(m.out.Wake, at)
}

func (m *machine) addMove(mv Move) { m.out.Moves = append(m.out.Moves, mv) }

// isActive reports whether a rollout is under way.
func (m *machine) isActive() bool {
	s := m.out.Service.Step
	return s == state.StepUpdating || s == state.StepMonitoring || s == state.StepRollback
}
