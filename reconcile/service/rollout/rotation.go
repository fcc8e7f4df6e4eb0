package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A rotation gives each task that has outdated credentials a successor of the same spec. It runs beside the rollout,
// which does not see a successor until it has taken over. So no pause or step holds a rotation, and a rotation
// neither advances nor fails a rollout. If a successor does not become healthy, its predecessor keeps running and the
// remaining slots wait, until it recovers or there are newer credentials.
//
// A task with [Task.HasOldValues] is replaced in the same way, by a successor of the stable spec.

// maxTrial bounds how long a successor must stay ready before it counts. A longer monitor period could outlast the
// earlier credentials.
const maxTrial = 5 * time.Second

// RotationRules say how the tasks of one spec are replaced.
type RotationRules struct {
	manifest.UpdatePolicy
	MustNotOverlap bool
	Needs          state.CredentialNeeds
}

// Rotation is everything that [Rotation.Next] reads.
type Rotation struct {
	Service *state.Service
	Slots   []Slot
	Rules   func(spec string) RotationRules
	Rollout []Move       // those of the rollout in the same plan
	Changed map[int]bool // slots that the plan changes already
	Spare   int          // see [Spare]
	Now     time.Time    // log time
	// MayGetValues reports whether a slot may get its successor for new secrets now.
	MayGetValues func(slot int) bool

	out RotationOutput
}

// RotationOutput is the result of [Rotation.Next].
type RotationOutput struct {
	Moves   []Move
	Problem state.Reason // why some tasks do not get the current credentials
	Wake    time.Time
	// While the service has a FormerStable, HasValues is set once its tasks work with the new secrets, and Failure if one
	// does not.
	HasValues bool
	Failure   state.Reason
}

// HideSuccessors returns the slots without the successors that have not taken over. It does not modify slots.
func HideSuccessors(slots []Slot) []Slot {
	visible, isCopy := slots, false
	for i, slot := range slots {
		next, old := findSuccessor(slot.Tasks)
		if old == nil {
			continue
		}
		if !isCopy {
			visible, isCopy = slices.Clone(slots), true
		}
		visible[i].Tasks = slices.DeleteFunc(slices.Clone(slot.Tasks), func(t Task) bool { return t.ID == next.ID })
	}
	return visible
}

// findSuccessor returns a slot's newest successor, and the task that it has yet to take over from. Both may be nil.
func findSuccessor(tasks []Task) (next, old *Task) {
	for i := range tasks {
		if t := &tasks[i]; t.Why.ID == catalog.TaskCredentials && t.Desired != state.DesiredStop {
			next = t
		}
	}
	if next == nil || !next.Done.IsZero() {
		return next, nil
	}
	return next, findTask(tasks, func(t *Task) bool {
		return t.Gen < next.Gen && (t.Spec == next.Spec || t.ID == next.Why.Cause.Task) && t.Desired == state.DesiredRun
	})
}

// Next returns the moves that bring the tasks closer to the current credentials.
func (r *Rotation) Next() RotationOutput {
	if r.Service.FormerStable != "" {
		r.out.HasValues, r.out.Failure = r.valuesResult()
	}
	busy := 0
	var waiting []*Task
	for _, slot := range r.Slots {
		if slot.Extra || slot.Away {
			continue
		}
		next, old := findSuccessor(slot.Tasks)
		stale := findTask(slot.Tasks, func(t *Task) bool { return r.needsSuccessor(slot, t) })
		switch {
		case old != nil:
			if r.handOver(slot, next, old) {
				busy++
			}
		case next != nil && next != stale && r.finish(slot, next):
			busy++
		case stale != nil && stale.HasOldValues && r.Service.Step != state.StepPaused && hasOtherLiveTask(slot, stale):
			// The rollout is about to free the slot.
		case stale != nil && !r.Changed[slot.Number] && !Full(slot.Tasks):
			waiting = append(waiting, stale)
		}
	}
	slices.SortStableFunc(waiting, func(a, b *Task) int { return servingRank(a) - servingRank(b) })
	for _, t := range waiting {
		rules := r.Rules(t.Spec)
		if rules.Parallelism > 0 && busy >= rules.Parallelism && isServing(t) {
			continue
		}
		move := Move{
			Verb: Make, Slot: t.Slot, Ready: !r.startsFirst(t), Held: &state.Kept{Spec: t.Spec, Revision: t.Revision},
			Why: state.Reason{ID: catalog.TaskCredentials, Message: "replaces " + t.ID + ", whose credentials are ending"},
		}
		if t.HasOldValues {
			move.Held.Spec = r.Service.Stable
			move.Why.Message = "replaces " + t.ID + ", which has another value of a secret"
			move.Why.Cause.Task = t.ID
		}
		if !t.HasOldValues || r.MayGetValues != nil && r.MayGetValues(t.Slot) {
			busy++
			r.out.Moves = append(r.out.Moves, move)
		}
	}
	return r.out
}

func hasOtherLiveTask(slot Slot, t *Task) bool {
	return findTask(slot.Tasks, func(o *Task) bool { return o != t && o.Desired != state.DesiredStop }) != nil
}

func servingRank(t *Task) int {
	if isServing(t) {
		return 1
	}
	return 0
}

func (r *Rotation) isStale(t *Task) bool {
	return t.HasOldValues || state.CredentialsOf(&t.Task, &t.Report) < r.Rules(t.Spec).Needs.Fixed
}

// needsSuccessor reports whether a task runs with outdated credentials, and nothing else is about to decide its fate.
// A task that has yet to start gets the current ones from its node. So would one that has crashed, but only after its
// backoff.
func (r *Rotation) needsSuccessor(slot Slot, t *Task) bool {
	if t.Desired != state.DesiredRun || !r.isStale(t) {
		return false
	}
	isAboutToReplace := func(o *Task) bool { return o.Gen > t.Gen && r.isAboutToRun(o) }
	switch step := r.Service.Step; {
	case findTask(slot.Tasks, isAboutToReplace) != nil:
		return false
	case t.Why.ID == catalog.TaskCredentials && t.Done.IsZero() && hasFailed(&t.Report):
		return true
	case t.Report.Phase == state.PhaseWaiting:
		return HasCrashed(&t.Report) && !t.Done.IsZero() && !slices.Contains(r.Service.Failed, t.ID)
	case !t.Report.Running():
		return false
	case !t.Done.IsZero() || t.Report.Ready() || t.Why.ID == catalog.TaskCredentials:
		return true
	case step != state.StepDone && step != state.StepPaused, r.Service.Reason.ID == catalog.RolloutMigrating:
		return false
	}
	// It has never been ready, which may be due to its credentials. But a failed update is not tried again.
	isUpdate := r.Service.Stable != "" && r.Service.Stable != t.Spec && !t.HasOldValues
	return !isUpdate && !hasOtherLiveTask(slot, t)
}

// isAboutToRun reports whether a task is being prepared or started, and nothing delays that.
func (r *Rotation) isAboutToRun(t *Task) bool {
	const briefPull = 5 * time.Second // as for an image that its node has
	switch phase := t.Report.Phase; {
	case t.Desired == state.DesiredStop, phase == state.PhaseWaiting, t.Report.HasEnded():
		return false
	case phase == state.PhasePulling, phase == state.PhasePending && t.Desired == state.DesiredReady:
		return !t.Report.Retry && !r.hasPassed(t.Made.Add(briefPull))
	}
	return t.Desired == state.DesiredRun && !t.Report.Running()
}

// startsFirst also applies while two versions overlap in the slot, because the rollout relies on the old one serving.
func (r *Rotation) startsFirst(t *Task) bool {
	rules := r.Rules(t.Spec)
	at := slices.IndexFunc(r.Slots, func(s Slot) bool { return s.Number == t.Slot })
	overlaps := findTask(r.Slots[at].Tasks, func(o *Task) bool { return o != t && o.Desired == state.DesiredRun }) != nil
	return !rules.MustNotOverlap && (rules.StartFirst || overlaps)
}

// handOver advances a slot that has a successor and its predecessor. It reports whether the next slot must wait.
func (r *Rotation) handOver(slot Slot, next, old *Task) (isBusy bool) {
	rules := r.Rules(next.Spec)
	replaced := state.Reason{ID: catalog.TaskCredentials, Message: "replaced by " + next.ID + ", which has new credentials"}
	isPrepared := next.Desired == state.DesiredReady && next.Report.Phase == state.PhaseCreated
	hasContainers := isPrepared || converge.HasBegun(next.Report) || hasFailed(&next.Report)
	supersedes := func(m Move) bool {
		bringsValues := m.Verb == Make && m.Slot == slot.Number && old.HasOldValues
		return bringsValues || m.Verb == Stop && m.Task == old.ID
	}
	switch {
	case slices.ContainsFunc(r.Rollout, supersedes):
		why := state.Reason{ID: catalog.TaskSuperseded, Message: "the rollout no longer needs its version in this slot"}
		r.out.Moves = append(r.out.Moves, Move{Verb: Stop, Slot: slot.Number, Task: next.ID, Why: why})
	case old.Report.Phase == state.PhaseComplete || !r.isStale(old) && old.Report.Ready():
		r.move(Stop, next, state.Reason{ID: catalog.TaskCredentials, Message: old.ID + " no longer needs to be replaced"})
	case hasContainers && r.isStale(next) && !next.Report.Ready():
		r.move(Stop, next, state.Reason{ID: catalog.TaskCredentials, Message: "there are newer credentials"})
	case isPrepared || next.AwaitsData():
		if r.mayInterrupt(slot, next) {
			r.move(Stop, old, replaced)
		}
	case !next.Report.Ready():
		r.checkProgress(next)
	case r.hasPassed(next.Since.Add(min(rules.Monitor.Std(), maxTrial))):
		r.move(Done, next, state.Reason{})
		r.move(Stop, old, replaced)
		return rules.Delay > 0
	default:
		r.checkProgress(next)
		return rules.Delay > 0 || HasCrashed(&next.Report)
	}
	return true
}

// mayInterrupt reports whether a slot may stop serving until its successor is ready, and charges the budget if so.
func (r *Rotation) mayInterrupt(slot Slot, next *Task) bool {
	if !mayServe(slot.Tasks) {
		return true
	}
	isForValues := next.Why.Cause.Task != "" // the former ones may be revoked already
	isOtherDown := slices.ContainsFunc(r.Slots, func(s Slot) bool {
		isRotating := findTask(s.Tasks, func(t *Task) bool { return t.Why.ID == catalog.TaskCredentials && t.Done.IsZero() }) != nil
		staysDown := isForValues && findTask(s.Tasks, func(t *Task) bool { return slices.Contains(r.Service.Failed, t.ID) }) != nil
		return !s.Extra && !s.Away && !isRotating && !staysDown && (r.Changed[s.Number] || !anyServing(s.Tasks))
	})
	rules := r.Rules(next.Spec)
	switch due := cmp.Or(rules.Needs.Due, next.Made.Add(rules.Deadline.Std())); {
	case next.Gate.ID != "":
		if r.hasPassed(due) {
			r.report(next, state.Reason{Message: "cannot start: "}.Quote(next.Gate))
		}
	case r.Spare <= 0:
		if r.hasPassed(due) {
			r.report(next, state.Reason{Message: "cannot start: stopping the old task would exceed the disruption budget"})
		}
	case !isOtherDown || r.hasPassed(due):
		r.Spare--
		return true
	}
	return false
}

// finish advances a successor whose predecessor was told to stop. It reports whether the next slot must wait.
func (r *Rotation) finish(slot Slot, next *Task) (isBusy bool) {
	rules := r.Rules(next.Spec)
	switch {
	case r.isStale(next) && !next.Done.IsZero(): // it is from an earlier rotation
		return false
	case next.Done.IsZero() && next.Report.Ready():
		r.move(Done, next, state.Reason{})
	case next.Desired == state.DesiredReady && next.Report.Phase == state.PhaseCreated:
		if !next.Current && stoppingTask(slot.Tasks) == nil { // the rollout starts a current task
			r.move(Run, next, state.Reason{})
		}
	case next.Report.Phase == state.PhaseComplete:
		return false
	case !next.Report.Ready():
		r.checkProgress(next)
	default:
		end := next.Done.Add(rules.Delay.Std())
		if HasCrashed(&next.Report) || !rules.StartFirst || rules.MustNotOverlap { // it has had no trial
			end = plan.Later(end, next.Since.Add(min(rules.Monitor.Std(), maxTrial)))
		}
		return r.hasStaleTasks() && !r.hasPassed(end)
	}
	return true
}

func (r *Rotation) hasStaleTasks() bool {
	return slices.ContainsFunc(r.Slots, func(s Slot) bool {
		return findTask(s.Tasks, func(t *Task) bool { return r.needsSuccessor(s, t) }) != nil
	})
}

// checkProgress reports a successor that has failed or is late, unless the rotation is over.
func (r *Rotation) checkProgress(next *Task) {
	if !next.Done.IsZero() && !r.hasStaleTasks() {
		return
	}
	rules := r.Rules(next.Spec)
	end := next.Made.Add(rules.Deadline.Std())
	if due := rules.Needs.Due; due.After(next.Made) && due.Before(end) {
		end = due
	}
	if hasFailed(&next.Report) || !next.Report.Ready() && r.hasPassed(end) {
		why := cmp.Or(next.Report.Ended, next.Report.Reason, state.Reason{Message: "it is starting"})
		r.report(next, state.Reason{Message: "is not healthy: "}.Quote(why))
	}
}

// valuesResult says how the tasks of the stable spec do with their new secrets.
func (r *Rotation) valuesResult() (isDone bool, failure state.Reason) {
	rules := r.Rules(r.Service.Stable)
	isDone = true
	for _, slot := range r.Slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			switch {
			case slot.Extra || slot.Away || t.Desired == state.DesiredStop:
			case t.Spec != r.Service.Stable:
				isDone = isDone && (!t.HasOldValues || t.Report.HasFinished())
			case t.Report.Ready() && !HasCrashed(&t.Report):
				isDone = r.hasPassed(t.Since.Add(min(rules.Monitor.Std(), maxTrial))) && isDone
			case hasFailed(&t.Report) || r.isLate(t):
				why := cmp.Or(t.Report.Ended, t.Report.Reason, state.Reason{Message: "it has not become ready"})
				return false, t.blame(catalog.TaskCredentialsHeld, ": ").Quote(why)
			default:
				isDone = isDone && t.Report.HasFinished()
			}
		}
	}
	return isDone, state.Reason{}
}

// isLate reports whether a task that runs has failed its trial, or has missed its progress deadline.
func (r *Rotation) isLate(t *Task) bool {
	deadline := t.Made.Add(r.Rules(t.Spec).Deadline.Std() + t.Extension)
	return t.Report.Running() && !t.IsUnheard && r.hasPassed(plan.Earlier(t.FailAt, deadline))
}

// hasFailed reports whether an attempt of a task that has not completed went wrong.
func hasFailed(r *state.Report) bool {
	return r.Phase != state.PhaseComplete &&
		(HasCrashed(r) || r.Phase == state.PhaseFailed || r.Health == state.HealthUnhealthy)
}

func (r *Rotation) report(next *Task, problem state.Reason) {
	r.out.Problem = cmp.Or(r.out.Problem, next.blame(catalog.TaskCredentialsHeld, " has new credentials and ").Quote(problem))
}

// hasPassed reports whether a time has come, and otherwise schedules a wakeup.
func (r *Rotation) hasPassed(at time.Time) bool {
	if r.Now.Before(at) {
		r.out.Wake = plan.Earlier(r.out.Wake, at)
	}
	return !r.Now.Before(at)
}

// move adds a move unless the plan changes the slot already, which leads to another decision.
func (r *Rotation) move(verb Verb, t *Task, why state.Reason) {
	if !r.Changed[t.Slot] {
		r.out.Moves = append(r.out.Moves, Move{Verb: verb, Slot: t.Slot, Task: t.ID, Why: why})
	}
}
