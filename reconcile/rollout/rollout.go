// Package rollout is the state machine of one service that moves from one spec to the next.
//
// The flow: Decide gathers where each slot of the service stands ([Slot]) and calls [Next]; it answers with at most one [Move] a slot — make a
// task, let one run, mark one as done, stop one — with the service's new step and outcome, and the time to ask again. Nothing is performed here, and
// asking twice gives the same answer.
//
// The meaning of update_config and rollback_config is Swarm's: parallelism counts slots, delay is slept after each slot, monitor is how long a task is
// watched after it became healthy, and max_failure_ratio is over the slots of the rollout. Three things differ, for the user's good: every wait has a
// deadline; with stop-first the old task stops only when the new one is pulled and created; and without a failure_action a failed rollout goes
// back to the last stable spec where there is one. What waits for a service or stack that stalled, or that policy denies, is paused at once, and goes on when that came
// right. So does a rollout that has come everywhere but to slots whose node is gone.
package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Task is a task of the service with what its node said of it.
type Task struct {
	state.Task
	Version uint64
	Report  state.Report
	Since   time.Time // log time of the report
	// Current says that the task is what its slot should have: of the target, where nothing that changed since it was made needs a replacement; or of what the slot keeps,
	// where it is Held.
	Current bool
	// Displaced tasks can't stay on their node.
	Displaced bool
	// Alone tasks are exclusive: the next one of the slot starts when they are gone, whatever its own spec says.
	Alone bool
	// Limit is how long it may take to stop, where that is not as the target has it.
	Limit time.Duration
	// Outdated is set if a new spec or a restart requires the task to be replaced.
	Outdated bool
}

// Slot is one place of the service with the tasks in it, oldest first. More than one task means that it is being replaced.
type Slot struct {
	Number int
	Tasks  []Task
	// Extra slots are beyond what the service should have: their tasks are stopped.
	Extra bool
	// Away slots wait for a node that is gone. Nothing is done about them, and nobody waits for them until all else is done.
	Away bool
	// Lost slots have no task because its node is gone.
	Lost bool
	// Behind is a task of another service that the newest one of the slot takes the place of, and that is being stopped for it; nil = there is none.
	Behind *Task
	// Held is what the slot keeps instead of the target, at this step of a canary ([Hold]) or by the partition ([Keep]); nil = it gets the target.
	Held *state.Kept
}

// Input is all that Next looks at.
type Input struct {
	Target  manifest.Service
	Service state.Service // as recorded
	Slots   []Slot        // by number
	// Hold says why no running task may be replaced now (a dependency is being updated, a sync window); empty = go on. What is missing is made all the same.
	// With the id [converge.ReasonDependedOn] or [ReasonPolicy] it says that waiting alone does not help.
	Hold state.Reason
	// Away says why slots are Away, where some are.
	Away state.Reason
	// Unplaced says that the rollout stopped since no node took a new task: that is tried again.
	Unplaced bool
	// CanRollBack says that there is a stable spec, other than the target, that may run again.
	CanRollBack bool
	// InPlace says that what differs between the stable spec and the target is set on tasks that run: a task of the one becomes one of the other.
	InPlace bool
	// Dry asks what has to be done in all: nothing of it waits for tasks that leave.
	Dry bool
	Now time.Time // log time
	// Exclusion says which old tasks must be gone before a new task starts.
	Exclusion Exclusion
	// Migrated makes pause the default failure action, because a new image has run on local data.
	Migrated bool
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
	Held  *state.Kept // Make: of that instead of the target
	Why   state.Reason
}

// Output is what follows from an Input.
type Output struct {
	Moves   []Move
	Service state.Service // as it should be recorded now; equal to the input's when nothing changed
	// Rollback asks for the stable spec to become the target; the reason is in Service.Reason.
	Rollback bool
	// Ended says that the rollout ended now: Service.Step is StepDone or StepPaused.
	Ended bool
	Wake  time.Time // when time alone changes the answer; zero = never
}

// Reasons that rollouts give. `gitopsctl explain` has a paragraph for each.
const (
	ReasonMissing    = "task.missing"
	ReasonUpdate     = "task.update"
	ReasonScale      = "task.scale"
	ReasonSuperseded = "task.superseded"
	ReasonRestart    = "task.restart"
	ReasonFailed     = "rollout.failed"
	ReasonDeadline   = "rollout.deadline"
	ReasonPaused     = "rollout.paused"
	ReasonPolicy     = "policy.denied"
	ReasonAway       = "task.node-awaited"
	ReasonLease      = "task.lease-awaited"
	ReasonCanary     = "rollout.canary"
	ReasonPromote    = "rollout.promote"
	ReasonAborted    = "rollout.aborted"
	ReasonAnalysis   = "rollout.analysis"
	ReasonHalted     = "rollout.halted"
	ReasonDisruption = "rollout.disruption"
	ReasonPartition  = "rollout.partition"
	ReasonLeaving    = "task.leaving-awaited"
	ReasonDependency = "depends_on"
)

// Awaits says whether a reason is why slots are Away: for as long as a node is, or, with [ReasonLease], until the lease of an exclusive task is over.
func Awaits(why state.Reason) bool { return why.ID == ReasonAway || why.ID == ReasonLease }

// Next says what to do now.
func Next(in Input) Output {
	in.Service = awaited(in, resumed(in))
	if in.Service.Reason.ID == ReasonLeaving && in.Service.Step != state.StepPaused { // it is found anew
		in.Service.Reason = state.Reason{}
	}
	m := machine{in: in, out: Output{Service: in.Service}, policy: in.Target.Update, spare: Spare(&in.Target, in.Slots, in.Service.Aside)}
	if in.Service.Step == state.StepRollback {
		m.policy = in.Target.Rollback
		m.policy.StartFirst = m.policy.StartFirst || in.Target.BlueGreen != nil // as it came: what was lost of the version before is made beside the new one
	}
	alone := slices.ContainsFunc(in.Slots, func(s Slot) bool {
		return first(s.Tasks, func(t *Task) bool { return t.Alone && t.Desired != state.DesiredStop }) != nil
	})
	if alone && in.Target.BlueGreen != nil { // they are replaced as the update policy says
		m.out.Service.Stage = len(Steps(&in.Target))
	}
	if alone || in.Target.Single() {
		m.policy.StartFirst = false
	}
	if in.Target.Stateful {
		m.policy.Parallelism = 1
	}
	if in.Target.Job() { // nobody is served by it: a new run takes the place of the one before at once, as in Swarm
		m.policy.StartFirst, m.policy.Parallelism, m.policy.Delay = false, 0, 0
	}
	m.applyExclusion()
	m.canary = m.inStep()
	if m.beside = m.canary && in.Target.BlueGreen != nil; m.beside {
		m.policy.StartFirst, m.policy.Parallelism, m.policy.Delay = true, 0, 0
	}
	m.judge()
	if m.out.Rollback {
		return m.out
	}
	m.move()
	m.finish()
	m.part()
	return m.out
}

// outside says whether a reason is one that only a change elsewhere can take away.
func outside(why state.Reason) bool {
	return why.ID == converge.ReasonDependedOn || why.ID == ReasonPolicy || why.ID == ReasonDisruption || why.ID == ReasonLeaving || Awaits(why)
}

// Spare is how many slots may stop serving now, by the disruption budget of the service: a lot where it has none. Tasks of the specs that are aside serve nobody.
func Spare(target *manifest.Service, slots []Slot, aside []string) int {
	if target.Disruption == (manifest.Disruption{}) {
		return 1 << 30
	}
	total, serve := 0, 0
	for _, slot := range slots {
		if !slot.Extra {
			total++
		}
		if !slot.Extra && first(slot.Tasks, func(t *Task) bool { return serves(t) && !slices.Contains(aside, t.Spec) }) != nil {
			serve++
		}
	}
	return serve - min(target.Disruption.Least(total), total)
}

// serving says whether a task of a slot does its work.
func serving(tasks []Task) bool { return first(tasks, serves) != nil }

func serves(t *Task) bool { return t.Desired == state.DesiredRun && t.Report.Ready() }

// first is the first task that is as asked; nil = there is none. Tasks are large: it copies none.
func first(tasks []Task, is func(*Task) bool) *Task {
	for i := range tasks {
		if is(&tasks[i]) {
			return &tasks[i]
		}
	}
	return nil
}

// resumed is the service as it is now that what it depends on came right, or policy allows it, where it was paused for that.
func resumed(in Input) state.Service {
	svc := in.Service
	waits := outside(in.Hold) || gated(in.Slots, converge.Gated).ID != ""
	if svc.Reason.ID == ReasonDisruption {
		waits = Spare(&in.Target, in.Slots, svc.Aside) <= 0
	}
	if svc.Reason.ID == ReasonLeaving {
		waits = slices.ContainsFunc(in.Slots, func(slot Slot) bool {
			cur, _ := split(slot.Tasks)
			return !slot.Extra && !slot.Away && cur == nil && Full(slot.Tasks)
		})
	}
	if Awaits(svc.Reason) { // another reason is found anew
		waits = unreached(in.Slots)
	}
	if svc.Step != state.StepPaused || !outside(svc.Reason) || waits {
		return svc
	}
	svc.Step = state.StepUpdating
	if svc.Bad != "" {
		svc.Step = state.StepRollback
	}
	svc.Started, svc.Failed, svc.Reason = in.Now, nil, state.Reason{}
	if svc.Bad != "" { // what it was exactly gave way to the reason of the pause
		svc.Reason = state.Reason{ID: ReasonFailed, Message: fmt.Sprintf("%s failed, and its rollback was delayed", svc.BadRevision)}
	}
	return svc
}

// awaited is the service with the wait for what it depends on as its reason, as long as nothing of the target was begun: the time that a rollout may take begins after that.
func awaited(in Input, svc state.Service) state.Service {
	begun := slices.ContainsFunc(in.Slots, func(slot Slot) bool {
		cur, _ := split(slot.Tasks)
		return !slot.Extra && slot.Held == nil && cur != nil
	})
	waits := svc.Step == state.StepUpdating && in.Hold.ID == ReasonDependency && !begun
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

// Waits says whether the rollout of a service has yet to begin, since what it depends on is being updated: its time does not run.
func Waits(svc *state.Service) bool { return svc.Reason.ID == ReasonDependency }

// unreached says whether a slot whose node is gone has not come to the target.
func unreached(slots []Slot) bool {
	return slices.ContainsFunc(slots, func(slot Slot) bool {
		cur, old := split(slot.Tasks)
		return slot.Lost || slot.Away && (cur == nil || cur.Done.IsZero() || len(old) > 0)
	})
}

// gated says why the node of a new task does not start it, where that is a reason of that kind.
func gated(slots []Slot, kind func(state.Reason) bool) state.Reason {
	for _, slot := range slots {
		if t := first(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && t.Report.Phase == state.PhaseWaiting && kind(t.Report.Reason)
		}); t != nil {
			return t.Report.Reason
		}
	}
	return state.Reason{}
}

type machine struct {
	in     Input
	out    Output
	policy manifest.UpdatePolicy
	canary bool // a step of one is under way, or of a blue-green rollout
	beside bool // the new tasks of a blue-green rollout run beside the old ones

	dataHolder *Task // an outdated task in any slot that new tasks must wait for

	spare   int          // slots that may stop serving, by the service's disruption budget
	needed  []int        // extra slots that serve until others do
	cramped state.Reason // why a slot waited too long for such a spare one, or for tasks that leave

	busy   int // slots that are being replaced, or were less than the delay ago
	unmade int // slots that are not of the target yet
	queued int // those of them whose turn comes when one before them is well
	unwell int // slots whose task is not ready
	lost   int // slots whose new task failed while the old one is still there
	broken int // slots whose only task failed, or was ready once and is not ready by its deadline: nobody waits for them
}

func (m *machine) wake(at time.Time) {
	if m.out.Wake.IsZero() || at.Before(m.out.Wake) {
		m.out.Wake = at
	}
}

func (m *machine) add(mv Move) { m.out.Moves = append(m.out.Moves, mv) }

// active says whether a rollout is under way.
func (m *machine) active() bool {
	s := m.out.Service.Step
	return s == state.StepUpdating || s == state.StepMonitoring || s == state.StepRollback
}

// judge finds the tasks of this rollout that failed and what that means for it.
func (m *machine) judge() {
	svc := &m.out.Service
	if !m.active() {
		return
	}
	total := 0
	for _, slot := range m.in.Slots {
		if slot.Extra {
			continue
		}
		total++
		if slot.Held != nil { // what becomes of its task is not this rollout's doing
			continue
		}
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			if slot.Away || !t.Current || t.Desired == state.DesiredStop || slices.Contains(svc.Failed, t.ID) {
				continue
			}
			if why, bad := m.failed(t); bad {
				svc.Failed = slices.Clone(svc.Failed)
				at, _ := slices.BinarySearch(svc.Failed, t.ID)
				svc.Failed = slices.Insert(svc.Failed, at, t.ID)
				svc.Reason = why
			}
		}
	}
	held := m.held()
	few := len(svc.Failed) == 0 || total == 0 || !held && int64(len(svc.Failed))*1e6 <= int64(m.policy.MaxFailures)*int64(total)
	action := m.action()
	goesOn := few && !m.condemned() || action == manifest.ActionContinue && !held
	switch {
	case goesOn && !m.late(): // a deadline ends what goes on in spite of failures, too
		return
	case action == manifest.ActionRollback:
		m.out.Rollback = true
		return
	case held:
		svc.Reason.ID = converge.ReasonDependedOn // so that it goes on when that came right
	}
	svc.Step, m.out.Ended = state.StepPaused, true
}

// late says whether the rollout took longer than it may in all.
func (m *machine) late() bool {
	svc, limit := &m.out.Service, m.in.Target.RolloutDeadline
	if limit == 0 || svc.Step == state.StepRollback || Waits(svc) || m.canary && m.idle() {
		return false
	}
	if end := svc.Started.Add(limit.Std()); m.in.Now.Before(end) {
		m.wake(end)
		return false
	}
	svc.Reason = state.Reason{ID: ReasonDeadline, Message: fmt.Sprintf("the rollout did not finish within its deadline of %s", limit)}
	return true
}

// held says whether a task that counts as failed did not even start, because of what it depends on. The tasks of the slots that are still to come would wait for the same:
// no policy goes on to those, and takes from people what still serves them.
func (m *machine) held() bool {
	return slices.ContainsFunc(m.in.Slots, func(slot Slot) bool {
		return !slot.Extra && first(slot.Tasks, func(t *Task) bool {
			return t.Current && t.Desired == state.DesiredRun && slices.Contains(m.out.Service.Failed, t.ID) &&
				t.Report.Phase == state.PhaseWaiting && t.Report.Failures == 0 && converge.Gated(t.Report.Reason)
		}) != nil
	})
}

func (m *machine) action() manifest.FailureAction {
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

// adopted says whether the task was there before this rollout began: what changed was set on it in place.
func (m *machine) adopted(t *Task) bool { return t.Made.Before(m.in.Service.Started) }

// from is when a task's time in this rollout began: at the moment given, or with the rollout.
func (m *machine) from(t *Task, at time.Time) time.Time {
	if m.adopted(t) && at.Before(m.in.Service.Started) {
		return m.in.Service.Started
	}
	return at
}

// due is when a task has to be ready. The time of a task that was only made ready begins anew when it is told to run: until then the slot was another's.
func (m *machine) due(t *Task) time.Time { return m.from(t, t.Made).Add(m.policy.Deadline.Std()) }

// failed says whether a task of this rollout counts as failed: it ended or turned unhealthy before it was ready or while it was watched, or it
// was not ready by the deadline.
func (m *machine) failed(t *Task) (state.Reason, bool) {
	watched := t.Done.IsZero() || m.in.Now.Before(m.from(t, t.Done).Add(m.policy.Monitor.Std()))
	if watched || m.canary || m.in.Target.Job() {
		// What always has to run and ends is no better with exit code 0: SwarmKit's updater counts that, too.
		bad := t.Report.Failures > 0 || watched && t.Report.Ended.ID == converge.ReasonExit && m.in.Target.Restart.Condition == manifest.RestartAny
		if m.in.Target.Job() { // it has its retries
			bad = false
		} else if m.adopted(t) { // what it did before it was changed in place is not this rollout's doing
			bad = t.Report.Health == state.HealthUnhealthy
		}
		if bad || t.Report.Phase == state.PhaseFailed {
			why := t.Report.Reason
			if why.Message == "" {
				why = state.Reason{ID: ReasonFailed, Message: fmt.Sprintf("exit code %d", t.Report.ExitCode)}
			}
			if t.Report.Phase == state.PhaseFailed && outside(why) { // it was stopped for that, and does not begin again when it came right
				why.ID = ReasonFailed
			}
			return state.Reason{ID: why.ID, Message: fmt.Sprintf("%s: %s", t.ID, why.Message)}, true
		}
	}
	if m.in.Target.Job() && t.Report.Failures > 0 && t.Report.Phase != state.PhaseComplete && t.Desired == state.DesiredRun && m.overdue(t) {
		return state.Reason{ID: ReasonDeadline, Message: fmt.Sprintf("%s failed %s and did not complete within %s (progressDeadline): %s",
			t.ID, state.Count(t.Report.Failures, "time"), m.policy.Deadline, cmp.Or(t.Report.Reason.Message, t.Report.Ended.Message))}, true
	}
	if !t.Done.IsZero() {
		return state.Reason{}, false
	}
	if t.Desired == state.DesiredRun && !t.Report.Ready() && m.overdue(t) {
		msg := fmt.Sprintf("%s did not become healthy within %s (progressDeadline)", t.ID, m.policy.Deadline)
		if r := t.Report.Reason.Message; r != "" {
			msg += ": " + r
		}
		return state.Reason{ID: ReasonDeadline, Message: msg}, true
	}
	return state.Reason{}, false
}

// move goes over the slots: those that lack a task first, then those whose task is not ready, then the rest, each by number.
func (m *machine) move() {
	var waiting []Slot
	for i, slot := range m.in.Slots {
		if slot.Extra {
			if !m.in.Target.Stateful || !slices.ContainsFunc(m.in.Slots[i+1:], func(s Slot) bool { return s.Extra && len(s.Tasks) > 0 }) {
				m.drop(slot)
			}
			continue
		}
		if slot.Away {
			continue
		}
		cur, old := split(slot.Tasks)
		if m.servesOn(slot, cur, old) {
			m.unmade++
			continue
		}
		if cur != nil && m.settle(slot, cur, old) {
			continue
		}
		if cur != nil {
			switch {
			case slices.Contains(m.out.Service.Failed, cur.ID):
				m.lost++ // the batch goes on without it; it may still come right
			case m.active() && !cur.Done.IsZero() && !cur.Report.Ready() && m.overdue(cur): // it was there before the one that it is to replace, as where a service goes back
				m.lost++
				m.blame(cur)
			default:
				m.busy++
			}
			m.progress(slot, cur, old)
			continue
		}
		m.unmade++
		waiting = append(waiting, slot)
	}
	if m.in.Target.Stateful {
		waiting = m.inTurn(waiting)
	}
	slices.SortStableFunc(waiting, func(a, b Slot) int { return rank(a) - rank(b) })
	for _, slot := range waiting {
		m.replace(slot)
	}
}

// inTurn is the order of a stateful service: of the slots without a task the first one is next, once all before it are well; the others come from the last one back.
func (m *machine) inTurn(waiting []Slot) []Slot {
	slices.Reverse(waiting)
	well := true // all slots so far
	for _, slot := range m.in.Slots {
		if slot.Extra || slot.Away {
			continue
		}
		if cur, old := split(slot.Tasks); cur == nil && len(old) == 0 {
			next := slices.DeleteFunc(slices.Clone(waiting), func(s Slot) bool { return rank(s) == 0 && (s.Number != slot.Number || !well) })
			if !well {
				m.queued = len(waiting) - len(next)
			}
			return next
		}
		well = well && serving(slot.Tasks)
	}
	return waiting
}

// rank puts slots that serve nobody before those that do.
func rank(s Slot) int {
	_, old := split(s.Tasks)
	switch {
	case len(old) == 0:
		return 0
	case !slices.ContainsFunc(old, func(t *Task) bool { return t.Report.Ready() }):
		return 1
	}
	return 2
}

// split finds the newest task of the target that is to live, and all others that are not told to stop yet.
func split(tasks []Task) (cur *Task, old []*Task) {
	for i := range tasks {
		t := &tasks[i]
		if t.Desired == state.DesiredStop {
			continue
		}
		if t.Current {
			if cur != nil {
				old = append(old, cur)
			}
			cur = t
			continue
		}
		old = append(old, t)
	}
	return cur, old
}

// leaving is a task of the slot that is still on its way out; nil = there is none.
func leaving(tasks []Task) *Task {
	return first(tasks, func(t *Task) bool { return t.Desired == state.DesiredStop && t.Report.Phase != state.PhaseGone })
}

// Full says whether a slot has to wait for a task that leaves before it gets another one: beside the new one there are at most the old one and one that leaves, however quickly
// revisions follow each other. Where none serves, one more may be there, as service comes first: a stop that is stuck for ever is not to keep the slot down.
func Full(tasks []Task) bool {
	most, there := 2, 0
	if !serving(tasks) {
		most++
	}
	for i := range tasks {
		if !ended(&tasks[i].Report) {
			there++
		}
	}
	return there > most
}

// ended says whether nothing of a task runs any more, nor will.
func ended(r *state.Report) bool {
	return r.Phase == state.PhaseGone || r.Phase == state.PhaseComplete || r.Phase == state.PhaseFailed
}

// drop stops what is in a slot that is beyond what the service should have: with a disruption budget, once enough of the others serve.
func (m *machine) drop(slot Slot) {
	if m.spare < 0 && serving(slot.Tasks) && !m.in.Dry {
		m.spare++
		m.needed = append(m.needed, slot.Number)
		return
	}
	for _, t := range slot.Tasks {
		if t.Desired != state.DesiredStop {
			m.add(Move{Verb: Stop, Slot: slot.Number, Task: t.ID, Why: state.Reason{ID: ReasonScale, Message: "the service has " + state.Count(m.in.Target.Replicas, "replica")}})
		}
	}
}

// settle handles a slot that has a running task of the target and nothing older, or that may go on beside it. It says whether the slot needs nothing more.
func (m *machine) settle(slot Slot, cur *Task, old []*Task) bool {
	if len(old) > 0 && !m.beside {
		return false
	}
	if cur.Desired != state.DesiredRun { // it waits for a task that leaves: nobody serves in this slot
		m.unwell++
		return false
	}
	failed := slices.Contains(m.out.Service.Failed, cur.ID)
	switch {
	case cur.Report.Ready() && cur.Done.IsZero():
		m.add(Move{Verb: Done, Slot: slot.Number, Task: cur.ID})
		fallthrough
	case cur.Report.Ready():
		m.rest(cur)
		if m.switched() { // what the version before is kept for is not worth a node that does not get empty
			m.stop(slot, slices.DeleteFunc(slices.Clone(old), func(t *Task) bool { return !t.Displaced }), state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
		}
		return true
	case !cur.Done.IsZero() || failed || slot.Held != nil && m.overdue(cur):
		// It was ready once, or counts as failed, or is of the version before and had its time: the node goes on with it by its restart policy; the rollout does not wait for it.
		m.unwell++
		if failed || m.active() && m.overdue(cur) {
			m.broken++
			m.blame(cur)
		}
		return true
	}
	m.unwell++
	return false
}

// overdue says whether a task had its time to get ready.
func (m *machine) overdue(t *Task) bool {
	end := m.due(t)
	if m.in.Now.Before(end) {
		m.wake(end)
		return false
	}
	return true
}

// blame names a task that the rollout does not wait for as the reason why it does not end, where there is none yet.
func (m *machine) blame(t *Task) {
	svc, why := &m.out.Service, t.Report.Reason
	switch {
	case !m.active() || svc.Reason.ID != "":
	case t.Done.IsZero() && converge.Gated(why): // so that it goes on when that came right
		svc.Reason = state.Reason{ID: converge.ReasonDependedOn, Message: t.ID + " " + why.Message}
	case t.Done.IsZero():
		svc.Reason = state.Reason{ID: ReasonDeadline, Message: fmt.Sprintf("%s is not healthy: %s", t.ID, why.Message)}
	default:
		svc.Reason = state.Reason{ID: ReasonDeadline, Message: fmt.Sprintf("%s is no longer healthy: %s", t.ID, why.Message)}
	}
}

// rest counts a slot as busy for the delay after it was done, and keeps watching it.
func (m *machine) rest(t *Task) {
	done := t.Done
	if done.IsZero() {
		done = m.in.Now
	}
	if !m.active() {
		return
	}
	if d := m.policy.Delay.Std(); d > 0 && !t.Made.Before(m.in.Service.Started) && m.in.Now.Before(done.Add(d)) {
		m.busy++
		m.wake(done.Add(d))
	}
}

// progress carries the replacement of a slot on: the new task exists.
func (m *machine) progress(slot Slot, cur *Task, old []*Task) {
	switch {
	case cur.Desired == state.DesiredReady:
		if cur.Report.Phase != state.PhaseCreated {
			m.expire(cur, m.due(cur), "could not be prepared within %s (progressDeadline): %s", m.policy.Deadline, cur.Report.Reason.Message)
			return // the old task goes on until the new one could start
		}
		if len(old) > 0 {
			if m.free(slot, cur) {
				m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
			}
			return
		}
		last := cmp.Or(leaving(slot.Tasks), slot.Behind, m.dataHolder)
		switch {
		case last == nil:
			m.add(Move{Verb: Run, Slot: slot.Number, Task: cur.ID})
		case last.Report.Phase == state.PhaseStopping:
			end := last.Since.Add(cmp.Or(last.Limit, m.in.Target.StopLimit().Std()))
			m.expire(cur, end.Add(m.policy.Deadline.Std()), "is waiting for %s, which has not stopped: %s", last.ID, last.Report.Reason.Message)
			switch svc := &m.out.Service; {
			case svc.Step != state.StepDone || svc.Reason.ID != "": // a rollout tells of it
			case m.in.Now.Before(end):
				m.wake(end)
			default:
				svc.Reason = state.Reason{ID: ReasonLeaving, Message: fmt.Sprintf("%s is waiting for %s, which has not stopped", cur.ID, last.ID)}
			}
		}
	case cur.AwaitsData() && len(old) > 0:
		if m.free(slot, cur) {
			m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
		}
	case cur.Report.Ready() && len(old) > 0:
		m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
	default:
		m.stop(slot, m.dead(old), state.Reason{ID: ReasonSuperseded, Message: "never became ready; replaced by " + cur.ID})
	}
}

// free says whether a slot may stop serving so that its new task can start. Where that takes too long, the rollout says so, and goes on when others came right.
func (m *machine) free(slot Slot, cur *Task) bool {
	if !serving(slot.Tasks) {
		return true
	}
	if m.spare > 0 {
		m.spare--
		return true
	}
	if m.overdue(cur) {
		m.cramped = state.Reason{ID: ReasonDisruption, Message: fmt.Sprintf("%s cannot start: stopping the old task would exceed the disruption budget", cur.ID)}
	}
	return false
}

// expire fails a replacement that can't begin to run by a time: the rollout would wait for ever while the old task serves, or does not go.
func (m *machine) expire(t *Task, end time.Time, format string, args ...any) {
	svc := &m.out.Service
	if m.in.Now.Before(end) {
		m.wake(end)
		return
	}
	if m.active() && !slices.Contains(svc.Failed, t.ID) {
		svc.Failed = append(slices.Clone(svc.Failed), t.ID)
		slices.Sort(svc.Failed)
		svc.Reason = state.Reason{ID: ReasonDeadline, Message: t.ID + " " + strings.TrimSuffix(fmt.Sprintf(format, args...), ": ")}
		m.wake(m.in.Now)
	}
}

func (m *machine) stop(slot Slot, tasks []*Task, why state.Reason) {
	for _, t := range tasks {
		if m.in.Target.Job() && ended(&t.Report) && t.Report.Phase != state.PhaseGone {
			continue // an earlier run: it is over, and kept with its log
		}
		m.add(Move{Verb: Stop, Slot: slot.Number, Task: t.ID, Why: why})
	}
}

// replace begins with a slot that has no task of the target, as far as the policy allows.
func (m *machine) replace(slot Slot) {
	_, old := split(slot.Tasks)
	full := Full(slot.Tasks) && !m.in.Dry
	if len(old) == 0 {
		m.busy++
		if full {
			m.await(slot)
			return
		}
		why := state.Reason{ID: ReasonMissing, Message: "the slot has no task"}
		mustWait := (leaving(slot.Tasks) != nil && !m.policy.StartFirst) || m.dataHolder != nil
		m.add(Move{Verb: Make, Slot: slot.Number, Ready: mustWait, Held: slot.Held, Why: why})
		return
	}
	if m.in.Hold.ID != "" || m.out.Service.Step == state.StepPaused && !m.in.Unplaced || m.out.Service.Step == state.StepDone {
		return
	}
	if p := m.policy.Parallelism; p > 0 && m.busy >= p {
		return
	}
	m.busy++
	if full {
		m.await(slot)
	} else {
		m.add(Move{Verb: Make, Slot: slot.Number, Ready: !m.policy.StartFirst, Held: slot.Held, Why: state.Reason{ID: ReasonUpdate, Message: "replaces " + old[len(old)-1].ID}})
	}
	if m.in.Target.Job() {
		m.stop(slot, old, state.Reason{ID: ReasonSuperseded, Message: fmt.Sprintf("superseded by a new run for %s", m.in.Service.Revision)})
		return
	}
	m.stop(slot, m.dead(old), state.Reason{ID: ReasonSuperseded, Message: "never became ready"})
	m.stop(slot, spare(old, m.in.Service.Aside), state.Reason{ID: ReasonSuperseded, Message: "another task of the slot serves until it is replaced"})
}

// await has the service say which tasks a slot that is full waits for. Where they had their time to stop, the rollout is paused, and goes on when one of them is gone.
func (m *machine) await(slot Slot) {
	var who []string
	var end time.Time // zero = a node has yet to say that it stops one
	for _, t := range slot.Tasks {
		if t.Desired != state.DesiredStop || ended(&t.Report) {
			continue
		}
		who = append(who, t.ID)
		if at := t.Since.Add(m.in.Target.StopLimit().Std() + m.policy.Deadline.Std()); t.Report.Phase == state.PhaseStopping && at.After(end) {
			end = at
		}
	}
	if len(who) == 0 { // those that are too many are told to stop now
		return
	}
	why := state.Reason{ID: ReasonLeaving, Message: fmt.Sprintf("slot %d is waiting for one of these tasks to stop: %s", slot.Number, strings.Join(who, ", "))}
	svc := &m.out.Service
	failed := len(svc.Failed) > len(m.in.Service.Failed) // just now: the next decision judges that, and tells why
	if svc.Step != state.StepPaused && (svc.Reason.ID == "" || svc.Bad == "" && !failed && !serving(slot.Tasks)) {
		svc.Reason = why
	}
	switch {
	case end.IsZero():
	case m.in.Now.Before(end):
		m.wake(end)
	default:
		m.cramped = why
	}
}

// spare are the tasks that were ready once beside the one that serves best: where one rollout came in the middle of another. Those of specs that are aside serve nobody.
func spare(tasks []*Task, aside []string) []*Task {
	var keep *Task
	var out []*Task
	for _, t := range tasks {
		if t.Report.Ready() && (keep == nil || !slices.Contains(aside, t.Spec)) {
			keep = t
		}
	}
	if keep != nil && slices.Contains(aside, keep.Spec) { // one that is not well for a moment is the one that people are led to all the same
		for _, t := range tasks {
			if !t.Done.IsZero() && !slices.Contains(aside, t.Spec) {
				keep = t
			}
		}
	}
	for _, t := range tasks {
		switch {
		case t.Done.IsZero() && !t.Report.Ready(): // dead
		case keep == nil:
			keep = t
		case t != keep:
			out = append(out, t)
		}
	}
	return out
}

// dead are the tasks that never became ready: they serve nobody and are in the way. One that is to serve until a blue-green rollout switches gets its time, unless it came beside
// another one that served and may stay.
func (m *machine) dead(tasks []*Task) []*Task {
	var out []*Task
	before := m.servedBefore()
	for _, t := range tasks {
		if t.Report.Ready() || !t.Done.IsZero() {
			continue
		}
		served := func(o *Task) bool { return o.Spec == t.Spec && !o.Done.IsZero() && !o.Displaced }
		if !before || t.Spec != m.in.Service.Stable || slices.ContainsFunc(tasks, served) {
			out = append(out, t)
		}
	}
	return out
}

// stuck says why the rollout can't go on: what the service depends on stalled, or policy denies the rest of it; what was begun is ended first then.
func (m *machine) stuck() state.Reason {
	begun := m.in.Hold.ID == ReasonPolicy && (m.busy > 0 || len(m.out.Moves) > 0)
	if outside(m.in.Hold) && m.unmade > 0 && !begun {
		return m.in.Hold
	}
	if why := gated(m.in.Slots, outside); why.ID != "" || len(m.out.Moves) > 0 {
		return why
	}
	return m.cramped
}
